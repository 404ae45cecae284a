//! The Rust code of the `.proto` files is committed, so that a build needs no protobuf compiler. This test keeps that code current.

use std::fs;
use std::path::Path;

#[test]
fn the_generated_code_is_current() -> Result<(), Box<dyn std::error::Error>> {
    let files = protox::compile(
        [
            "proto/agent.proto",
            "proto/balancing.proto",
            "proto/blobs.proto",
            "proto/machine.proto",
            "proto/monitoring.proto",
            "proto/network.proto",
            "proto/peer.proto",
            "proto/volumes.proto",
        ],
        ["proto"],
    )?;
    let fresh = tempfile::tempdir()?;
    tonic_prost_build::configure()
        .out_dir(fresh.path())
        .bytes(".quorate.peer.v1")
        .bytes(".quorate.blobs.v1")
        .bytes(".quorate.agent.v1.RepositoryFile")
        .bytes(".quorate.agent.v1.RepositoryData")
        .bytes(".quorate.agent.v1.StoredTask")
        .bytes(".quorate.monitoring.v1")
        // Maps go out in the order of their keys: the same message is the same bytes, whoever made it.
        .btree_map(".")
        .compile_fds(files)?;
    for file in fs::read_dir(fresh.path())? {
        let file = file?;
        let committed = Path::new("src/generated").join(file.file_name());
        if std::env::var_os("UPDATE_PROTO").is_some() {
            fs::copy(file.path(), &committed)?;
        }
        assert!(
            fs::read(file.path())? == fs::read(&committed)?,
            "{committed:?} is outdated. Run: UPDATE_PROTO=1 cargo test -p quorate-proto"
        );
    }
    Ok(())
}
