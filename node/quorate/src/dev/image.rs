//! The sample's image: this executable and the libraries it has loaded, as a tar file for an engine to import. Nothing
//! is pulled from anywhere.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::failure::{Exit, Failure};

/// The executable's path in the image.
const PROGRAM: &str = "usr/bin/quorate";

/// The directories in which the dynamic loader is expected, depending on the architecture. The loader is copied to both.
const LOADER_DIRECTORIES: [&str; 2] = ["lib", "lib64"];

/// Builds the image's file system as a tar archive.
pub(crate) fn of(program: &Path) -> Result<Bytes, Failure> {
    let failed = |what: &Path| {
        let what = format!("cannot read {} for the sample's image", what.display());
        move |error: io::Error| Failure::new(Exit::Failed, what).because(error)
    };
    let maps = Path::new("/proc/self/maps");
    let loaded = libraries(&fs::read_to_string(maps).map_err(failed(maps))?, program);
    let mut files = vec![(PROGRAM.to_owned(), program.to_owned())];
    for library in loaded {
        let name = library
            .file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .into_owned();
        if name.starts_with("ld-") {
            files.extend(
                LOADER_DIRECTORIES
                    .map(|directory| (format!("{directory}/{name}"), library.clone())),
            );
        }
        files.push((
            library
                .display()
                .to_string()
                .trim_start_matches('/')
                .to_owned(),
            library,
        ));
    }
    let mut tar = tar::Builder::new(Vec::new());
    for (name, path) in files {
        append(&mut tar, &name, &fs::read(&path).map_err(failed(&path))?).map_err(failed(&path))?;
    }
    Ok(tar.into_inner()?.into())
}

/// The image's Dockerfile instructions.
pub(crate) fn changes(port: u16) -> Vec<String> {
    vec![
        format!("ENTRYPOINT [\"/{PROGRAM}\"]"),
        "CMD [\"sample-app\"]".to_owned(),
        format!("EXPOSE {port}"),
    ]
}

/// The files that are mapped into a process as code or data, other than its executable.
fn libraries(maps: &str, program: &Path) -> BTreeSet<PathBuf> {
    // address, permissions, offset, device, inode, and a path that may hold spaces
    let paths = maps
        .lines()
        .filter_map(|line| line.find('/').map(|at| PathBuf::from(&line[at..])));
    let is_library = |path: &PathBuf| {
        path != program
            && path
                .file_name()
                .is_some_and(|name| name.to_string_lossy().contains(".so"))
    };
    paths.filter(is_library).collect()
}

/// Appends a regular file that everyone can read and execute.
fn append(tar: &mut tar::Builder<Vec<u8>>, name: &str, content: &[u8]) -> io::Result<()> {
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o755);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(0);
    header.set_size(content.len() as u64);
    tar.append_data(&mut header, name, content)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use std::process::Command;

    use super::*;

    #[test]
    fn libraries_are_read_from_the_map_of_a_process() {
        let maps = "\
55d0a0000000-55d0a0100000 r-xp 00000000 fe:01 11 /opt/app.so-named/quorate
7f0000000000-7f0000001000 r--p 00000000 fe:01 12 /usr/lib/x86_64-linux-gnu/libc.so.6
7f0000001000-7f0000002000 r-xp 00001000 fe:01 12 /usr/lib/x86_64-linux-gnu/libc.so.6
7f0000002000-7f0000003000 r--p 00000000 fe:01 13 /usr/lib/locale/C.utf8/LC_CTYPE
7f0000003000-7f0000004000 rw-p 00000000 00:00 0
7ffc00000000-7ffc00001000 rw-p 00000000 00:00 0 [stack]
";
        let found = libraries(maps, Path::new("/opt/app.so-named/quorate"));
        assert_eq!(
            found.into_iter().collect::<Vec<_>>(),
            [PathBuf::from("/usr/lib/x86_64-linux-gnu/libc.so.6")]
        );
    }

    #[test]
    fn tar_reads_what_is_written() {
        let directory = tempfile::tempdir().unwrap();
        let program = directory.path().join("program");
        fs::write(&program, b"#!/bin/sh\n").unwrap();
        let file = directory.path().join("image.tar");
        fs::write(&file, of(&program).unwrap()).unwrap();
        let list = Command::new("tar").arg("-tvf").arg(&file).output().unwrap();
        let list = String::from_utf8(list.stdout).unwrap();
        assert!(
            list.contains("-rwxr-xr-x") && list.contains(" usr/bin/quorate\n"),
            "{list}"
        );
    }
}
