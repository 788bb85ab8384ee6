//! Lets programs find a shared RocksDB at run time. Every package that links RocksDB uses this
//! build script.
//!
//! Release builds link the bundled RocksDB statically and get no run-time search path.

fn main() {
    println!("cargo::rerun-if-env-changed=ROCKSDB_LIB_DIR");
    println!("cargo::rerun-if-env-changed=ROCKSDB_STATIC");
    if let Ok(folder) = std::env::var("ROCKSDB_LIB_DIR")
        && std::env::var_os("ROCKSDB_STATIC").is_none()
    {
        println!("cargo::rustc-link-arg=-Wl,-rpath,{folder}");
    }
}
