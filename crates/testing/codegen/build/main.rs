//! Generates the code of the `.proto` files into three folders of `OUT_DIR`. `src/lib.rs` says where each is checked in.

mod table;

use std::fs;
use std::path::{Path, PathBuf};

use protox::prost_reflect::DescriptorPool;
use protox::prost_reflect::prost::Message;
use protox::prost_reflect::prost_types::FileDescriptorSet;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

const SOURCES: [&str; 2] = ["../../etcd/proto/proto", "../../base/admin-proto/proto"];
const ADMIN_FILE: &str = "shards.proto";
const FILES: [&str; 6] = [
    "backup.proto",
    "etcdserverpb.proto",
    "health.proto",
    "v3lock.proto",
    "v3election.proto",
    ADMIN_FILE,
];

const HEADER: &str = "// Do not edit. `QUORATE_RECORD=1 cargo test -p quorate-codegen` writes this @generated file.\n";

fn main() -> Result<()> {
    for folder in SOURCES {
        println!("cargo:rerun-if-changed={folder}");
    }
    let all = protox::compile(FILES, SOURCES)?;
    let (admin, etcd) = all.file.iter().cloned().partition(|file| file.name() == ADMIN_FILE);
    write_code(FileDescriptorSet { file: admin }, "crate", &empty_folder("admin")?)?;

    let folder = empty_folder("etcd")?;
    write_code(FileDescriptorSet { file: etcd }, "quorate_admin_proto", &folder)?;
    fs::write(folder.join("descriptors.bin"), all.encode_to_vec())?;

    let table = table::code(&DescriptorPool::from_file_descriptor_set(all)?)?;
    Ok(fs::write(empty_folder("gateway")?.join("table.rs"), format!("{HEADER}{table}"))?)
}

fn empty_folder(name: &str) -> Result<PathBuf> {
    let folder = Path::new(&std::env::var("OUT_DIR")?).join(name);
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    fs::create_dir(&folder)?;
    Ok(folder)
}

/// Writes the messages and the clients, with a file for each package. `admin_crate` is the code's name for `quorate-admin-proto`.
fn write_code(descriptors: FileDescriptorSet, admin_crate: &str, folder: &Path) -> Result<()> {
    tonic_prost_build::configure()
        // `quorate-api-etcd` dispatches on the method's path itself.
        .build_server(false)
        // Keys and values stay slices of the buffer that they arrived in.
        .bytes(".")
        .out_dir(folder)
        .compile_fds(descriptors)?;
    // The methods share one copy of tonic's call.
    let shared = format!("{admin_crate}::unary::call(&mut self.inner, ");
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        let code = fs::read_to_string(&path)?.replace("self.inner.unary(", &shared);
        fs::write(path, format!("{HEADER}{code}"))?;
    }
    Ok(())
}
