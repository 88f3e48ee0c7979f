//! Makes Lua hash all bytes of a string, as Redis' copy of Lua does.
//!
//! Lua 5.1 interns every string, and hashes at most 32 bytes of it. So similar JSON values collide, and a script that reads
//! many takes quadratic time. `mlua` has no option for that. This compiles Lua's file for strings once more, with one
//! changed line. The linker then has no use for the original.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

const SAMPLING: &str = "size_t step = (l>>5)+1;";
const NO_SAMPLING: &str = "size_t step = 1;";

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo:rerun-if-changed=build.rs");
    let out = PathBuf::from(env::var("OUT_DIR")?);
    let (lua, original) = match read_original(&out) {
        Ok(found) => found,
        Err(why) => {
            println!("cargo:warning=scripts will be slow with many similar strings: {why}");
            return Ok(());
        }
    };
    let changed = out.join("lstring.c");
    fs::write(&changed, original.replace(SAMPLING, NO_SAMPLING))?;
    let mut build = cc::Build::new();
    build.file(changed).include(lua).opt_level(2).warnings(false);
    Ok(build.link_lib_modifier("+whole-archive").try_compile("lua_strings")?)
}

/// The folder of Lua's source, and its file for strings.
fn read_original(out: &Path) -> Result<(PathBuf, String), Box<dyn Error>> {
    let lua = source_of_lua(out)?;
    let original = fs::read_to_string(lua.join("lstring.c"))?;
    if !original.contains(SAMPLING) {
        return Err("Lua's hash function has changed".into());
    }
    Ok((lua, original))
}

/// Where Cargo has unpacked `lua-src` for `mlua`. Asking about our own workspace would download the dependencies of its tests.
fn source_of_lua(out: &Path) -> Result<PathBuf, Box<dyn Error>> {
    let manifest = out.join("Cargo.toml");
    let package = "package = { name = 'locator', edition = '2024' }\nlib.path = 'unused.rs'\n";
    fs::write(&manifest, format!("{package}dependencies.lua-src = '*'\n[workspace]\n"))?;
    let mut cargo = Command::new(env::var("CARGO")?);
    cargo.args(["metadata", "--offline", "--format-version=1", "--manifest-path"]).arg(&manifest);
    let output = cargo.output()?;
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).replace('\n', " ").into());
    }
    let metadata = String::from_utf8(output.stdout)?;
    let manifests = metadata.split('"').filter(|text| text.ends_with("Cargo.toml"));
    let mut sources = manifests.map(|path| Path::new(path).with_file_name("lua-5.1.5"));
    Ok(sources.find(|folder| folder.is_dir()).ok_or("lua-src has no Lua 5.1.5")?)
}
