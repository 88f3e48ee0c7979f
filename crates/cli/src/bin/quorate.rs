//! The binary `quorate`. All its code is in the library.

fn main() -> std::process::ExitCode {
    quorate::run(quorate_version::COMMIT)
}
