//! The users that a node is started with: `requirepass`, and `user` lines or an ACL file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use quorate_core::SortedMap;

use super::DEFAULT;
use super::selector::Source;
use super::user::{User, sha256, valid_name};

const FILE_BYTES_MAX: u64 = 16 << 20;

/// See the module.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Configured {
    /// `requirepass`. An empty one takes the password of `default` away.
    pub password: Option<Vec<u8>>,
    /// The words of each `user` line, from the user's name on.
    pub users: Vec<Vec<Vec<u8>>>,
    /// `aclfile`
    pub file: Option<PathBuf>,
    /// Whether `acl-pubsub-default` is `allchannels`.
    pub all_channels: bool,
    /// `acllog-max-len`
    pub log_max_len: Option<u64>,
}

impl Configured {
    /// Whether it names no password, user or file.
    pub fn is_empty(&self) -> bool {
        self.password.is_none() && !self.lists_users()
    }

    /// Whether it has `user` lines or a file.
    pub(super) fn lists_users(&self) -> bool {
        !self.users.is_empty() || self.file.is_some()
    }

    /// Reads the file, and parses all rules.
    ///
    /// # Errors
    /// A text that names the first fault and its place. It has no password.
    pub fn check(&self) -> Result<(), String> {
        self.read().map(drop)
    }

    /// Whether `requirepass` has no effect, because a line gives `default` other passwords.
    pub fn overrides_password(&self) -> bool {
        let Some(password) = self.password.as_ref().filter(|it| !it.is_empty()) else {
            return false;
        };
        let users = self.read().unwrap_or_default();
        users.get(DEFAULT).is_some_and(|default| !default.has_password(&sha256(password)))
    }

    /// The line of `ACL LIST` that `requirepass` alone gives.
    pub(crate) fn line_of_password(password: &[u8]) -> Vec<u8> {
        let mut default = User::unrestricted();
        default.set_password(password);
        default.line(DEFAULT)
    }

    /// The users of the lines or of the file.
    pub(super) fn read(&self) -> Result<SortedMap<String, User>, String> {
        let mut users = SortedMap::new();
        for words in &self.users {
            self.add(&mut users, words)?;
        }
        if let Some(path) = &self.file {
            if !users.is_empty() {
                return Err(
                    "there are both `user` lines and an `aclfile`; keep all users in one of them"
                        .into(),
                );
            }
            let text = read_file(path)
                .map_err(|error| format!("cannot read the ACL file {path:?}: {error}"))?;
            for (number, line) in (1..).zip(text.split(|byte| *byte == b'\n')) {
                self.add_line(&mut users, line)
                    .map_err(|why| format!("{path:?}, line {number}: {why}"))?;
            }
        }
        // Redis would ignore the password then, and serve any client.
        if let (Some(password), Some(default)) = (&self.password, users.get_mut(DEFAULT))
            && default.is_nopass
        {
            default.set_password(password);
        }
        Ok(users)
    }

    fn add_line(&self, users: &mut SortedMap<String, User>, line: &[u8]) -> Result<(), String> {
        // Any line may begin with a byte order mark, since people join files with `cat`.
        let line = line.strip_prefix("\u{feff}".as_bytes()).unwrap_or(line);
        let words: Vec<&[u8]> =
            line.split(u8::is_ascii_whitespace).filter(|it| !it.is_empty()).collect();
        match &words[..] {
            [] | [[b'#', ..], ..] => Ok(()),
            [first, rest @ ..] if first.eq_ignore_ascii_case(b"user") => self.add(users, rest),
            _ => Err("a line begins with `user` and the user's name".into()),
        }
    }

    fn add(
        &self,
        users: &mut SortedMap<String, User>,
        words: &[impl AsRef<[u8]>],
    ) -> Result<(), String> {
        let (name, rules) = words.split_first().ok_or("`user` needs a name")?;
        let name = valid_name(name.as_ref())?;
        let user = User::new(self.all_channels).with(rules, self.all_channels, Source::Client);
        let user = user.map_err(|error| format!("user {name:?}: {}", error.for_log()))?;
        match users.insert(name.to_owned(), user) {
            Some(_) => Err(format!("user {name:?} is there twice; keep one of its lines")),
            None => Ok(()),
        }
    }
}

impl std::fmt::Debug for Configured {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Configured").field("file", &self.file).finish_non_exhaustive()
    }
}

fn read_file(path: &Path) -> io::Result<Vec<u8>> {
    let mut text = Vec::new();
    match File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut text)? as u64 {
        ..=FILE_BYTES_MAX => Ok(text),
        _ => Err(io::Error::other("it has more than 16 MiB")),
    }
}

/// Replaces an ACL file in one durable step. It keeps its permissions, and a link to it stays a link.
pub(super) fn write_file(path: &Path, lines: &[Vec<u8>]) -> io::Result<()> {
    crate::settings::rewrite::replace_file(path, &[lines.join(&b'\n'), vec![b'\n']].concat())
}
