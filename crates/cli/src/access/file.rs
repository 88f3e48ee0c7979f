//! Reads and writes the file of `quorate access`. No error quotes a value, which may be a password in the wrong place.

use std::ops::Range;

use quorate_client::proto::shards::{AccessHolder, Grant};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::quoting::printable;
use crate::user::grants::{is_mistaken_certificate_name, kinds};

const PASSWORD_FILE: &str = "initial-password-file";
/// The key for a user's roles, and their kind in a list of grants.
const ROLES: (&str, &str) = ("roles", "role");

/// The contents of a file.
#[derive(Debug, Default)]
pub(super) struct AccessFile {
    pub(super) holders: Vec<AccessHolder>,
    /// For each user with a file of its first password: its name, the line, and the path.
    pub(super) password_files: Vec<(String, String, String)>,
    /// The offset of each line's end.
    line_ends: Vec<usize>,
}

impl AccessFile {
    /// An error begins with its line.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let line_ends = text.match_indices('\n').map(|(at, _)| at).collect();
        let mut file = AccessFile { line_ends, ..AccessFile::default() };
        let document = DeTable::parse(text)
            .map_err(|error| file.fault(error.span().unwrap_or_default(), error.message()))?;
        for (section, holders) in document.get_ref() {
            let is_role = section.get_ref() == "roles";
            if !is_role && section.get_ref() != "users" {
                return Err(file.fault(section.span(), "write [users.NAME] or [roles.NAME]"));
            }
            for (name, settings) in file.table(holders)? {
                let (source, name) = (file.line(name.span()), name.get_ref().to_string());
                let mut holder = AccessHolder { is_role, name, grants: Vec::new(), source };
                file.read_settings(&mut holder, settings, "")?;
                file.holders.push(holder);
            }
        }
        Ok(file)
    }

    /// `rights` is empty except within `read-only`, `write-only` and `ended`.
    fn read_settings(
        &mut self,
        holder: &mut AccessHolder,
        settings: &Spanned<DeValue<'_>>,
        rights: &str,
    ) -> Result<(), String> {
        let kinds = Vec::from_iter(kinds(holder.is_role).into_iter().map(|(kind, ..)| kind));
        let is_top_of_user = rights.is_empty() && !holder.is_role;
        for (key, value) in self.table(settings)? {
            let kind = match &**key.get_ref() {
                only @ ("read-only" | "write-only" | "ended") if rights.is_empty() => {
                    self.read_settings(holder, value, only.trim_end_matches("-only"))?;
                    continue;
                }
                PASSWORD_FILE if is_top_of_user => {
                    let path = self.text(value)?.to_owned();
                    self.password_files.push((holder.name.clone(), self.line(key.span()), path));
                    continue;
                }
                word if word == ROLES.0 && is_top_of_user => ROLES.1,
                kind if kinds.contains(&kind) => kind,
                other => {
                    let more = if holder.is_role {
                        String::new()
                    } else {
                        format!(", ended, roles, {PASSWORD_FILE}")
                    };
                    let known = format!("{}, read-only, write-only{more}", kinds.join(", "));
                    return Err(self.fault(
                        key.span(),
                        &format!("{} is no key here; write one of {known}", printable(other)),
                    ));
                }
            };
            let list = value.get_ref().as_array();
            for name in
                list.ok_or_else(|| self.fault(value.span(), "write a list, such as [\"name\"]"))?
            {
                let (source, text) = (self.line(name.span()), self.text(name)?);
                if kind == "certificate" && rights != "ended" && is_mistaken_certificate_name(text)
                {
                    return Err(format!(
                        "{source}: give the certificate's subject, as in CN=web,O=Example"
                    ));
                }
                holder.grants.push(Grant {
                    kind: kind.into(),
                    name: text.into(),
                    rights: rights.into(),
                    source,
                });
            }
        }
        Ok(())
    }

    fn table<'a, 'i>(&self, value: &'a Spanned<DeValue<'i>>) -> Result<&'a DeTable<'i>, String> {
        let why = "write a table, such as [users.NAME] or read-only.topic = [\"name\"]";
        value.get_ref().as_table().ok_or_else(|| self.fault(value.span(), why))
    }

    fn text<'a>(&self, value: &'a Spanned<DeValue<'_>>) -> Result<&'a str, String> {
        value.get_ref().as_str().ok_or_else(|| self.fault(value.span(), "write a text in quotes"))
    }

    fn line(&self, span: Range<usize>) -> String {
        format!("line {}", 1 + self.line_ends.partition_point(|end| *end < span.start))
    }

    fn fault(&self, span: Range<usize>, why: &str) -> String {
        format!("{}: {why}", self.line(span))
    }
}

/// The text of a file with these users and roles.
pub(super) fn write(holders: &[AccessHolder]) -> String {
    let mut sections = Vec::new();
    for AccessHolder { is_role, name, grants, .. } in holders {
        let is_bare = name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_".contains(&it));
        let name = if is_bare { name.clone() } else { quoted(name) };
        let mut text = format!("[{}.{name}]\n", if *is_role { "roles" } else { "users" });
        let keys =
            [ROLES].into_iter().chain(kinds(*is_role).into_iter().map(|(kind, ..)| (kind, kind)));
        for (rights, prefix) in
            [("", ""), ("read", "read-only."), ("write", "write-only."), ("ended", "ended.")]
        {
            for (key, kind) in keys.clone() {
                let chosen = grants.iter().filter(|it| it.kind == kind && it.rights == rights);
                let names = Vec::from_iter(chosen.map(|it| quoted(&it.name)));
                if !names.is_empty() {
                    text += &format!("{prefix}{key} = [{}]\n", names.join(", "));
                }
            }
        }
        sections.push(text);
    }
    sections.join("\n")
}

/// A basic string of TOML, which is also safe for a terminal.
fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|it| match it {
        '"' | '\\' => format!("\\{it}"),
        _ if it.is_control() => format!("\\u{:04x}", u32::from(it)),
        _ => it.to_string(),
    });
    format!("\"{}\"", String::from_iter(escaped))
}
