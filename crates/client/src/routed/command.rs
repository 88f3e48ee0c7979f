//! Builds commands.

use quorate_resp_client::put_command;

/// The words of a command.
#[derive(Clone)]
pub(super) struct Cmd(Vec<Vec<u8>>);

/// Commands that are sent together, encoded.
#[derive(Default)]
pub(super) struct Pipeline {
    pub(super) bytes: Vec<u8>,
    pub(super) count: usize,
}

/// Bytes, a text or a number make one word. An option, a tuple or a list makes the words of its items.
pub(super) trait Argument {
    fn add_to(&self, command: &mut Cmd);
}

impl Cmd {
    pub(super) fn new(name: &str) -> Self {
        Cmd(vec![name.into()])
    }

    pub(super) fn arg(&mut self, argument: impl Argument) -> &mut Self {
        argument.add_to(self);
        self
    }

    pub(super) fn words(&self) -> &[Vec<u8>] {
        &self.0
    }
}

impl Pipeline {
    pub(super) fn add(&mut self, command: &Cmd) {
        put_command(command.words(), &mut self.bytes);
        self.count += 1;
    }
}

impl Argument for [u8] {
    fn add_to(&self, command: &mut Cmd) {
        command.0.push(self.into());
    }
}

macro_rules! displayed_arguments {
    ($($kind:ty),*) => {$(
        impl Argument for $kind {
            fn add_to(&self, command: &mut Cmd) {
                command.0.push(self.to_string().into());
            }
        }
    )*};
}

displayed_arguments!(str, String, u32, u64, usize);

impl<T: Argument + ?Sized> Argument for &T {
    fn add_to(&self, command: &mut Cmd) {
        T::add_to(self, command);
    }
}

impl<T: Argument> Argument for Option<T> {
    fn add_to(&self, command: &mut Cmd) {
        if let Some(argument) = self {
            command.arg(argument);
        }
    }
}

impl<A: Argument, B: Argument> Argument for (A, B) {
    fn add_to(&self, command: &mut Cmd) {
        command.arg(&self.0).arg(&self.1);
    }
}

impl Argument for Vec<&[u8]> {
    fn add_to(&self, command: &mut Cmd) {
        command.0.extend(self.iter().map(|word| word.to_vec()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_string_is_a_word_and_an_absent_option_is_not() {
        let mut pipeline = Pipeline::default();
        let list = vec![&b""[..], b"\r\n"];
        pipeline.add(Cmd::new("A").arg(None::<u64>).arg(Some(("N", 10_u32))).arg(list));
        assert_eq!(
            pipeline.bytes,
            b"*5\r\n$1\r\nA\r\n$1\r\nN\r\n$2\r\n10\r\n$0\r\n\r\n$2\r\n\r\n\r\n"
        );
    }
}
