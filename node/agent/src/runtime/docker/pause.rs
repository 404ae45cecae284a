//! The image of a container that does nothing but be there. No registry has it: it is made here, of one program of a few instructions.

use bytes::Bytes;

/// The image's name. Engines keep what they have, so another program needs another tag.
pub(super) const IMAGE: &str = "quorate-pause:1";

/// The only file in it.
const PROGRAM: &str = "pause";

/// Calls pause() again and again, which waits for a signal.
const X86_64: &[&[u8]] = &[
    &[0xb8, 34, 0, 0, 0], // mov eax, 34
    &[0x0f, 0x05],        // syscall
    &[0xeb, 0xf7],        // jmp to the first
];

/// The same with ppoll() of nothing, for as long as it takes: there is no pause() here.
const AARCH64: &[&[u8]] = &[
    &[0x00, 0x00, 0x80, 0xd2], // mov x0, 0
    &[0x01, 0x00, 0x80, 0xd2], // mov x1, 0
    &[0x02, 0x00, 0x80, 0xd2], // mov x2, 0
    &[0x03, 0x00, 0x80, 0xd2], // mov x3, 0
    &[0x28, 0x09, 0x80, 0xd2], // mov x8, 73
    &[0x01, 0x00, 0x00, 0xd4], // svc 0
    &[0xfa, 0xff, 0xff, 0x17], // b to the first
];

/// What a Dockerfile would say of the image.
pub(super) fn changes() -> [String; 1] {
    [format!("ENTRYPOINT [\"/{PROGRAM}\"]")]
}

/// The image's files, as an engine imports them.
pub(super) fn tar() -> Bytes {
    let program = program();
    let mut header = tar::Header::new_ustar();
    header.set_size(program.len() as u64);
    header.set_mode(0o755);
    let mut archive = tar::Builder::new(Vec::new());
    let written = archive.append_data(&mut header, PROGRAM, program.as_slice());
    written
        .and_then(|()| archive.into_inner())
        .expect("the archive is written to memory")
        .into()
}

/// A static program for the processor that this one is for: ELF's header, one segment's, and the code.
fn program() -> Vec<u8> {
    const HEADERS: u64 = 64 + 56;
    const ADDRESS: u64 = 0x40_0000;
    let (machine, code) = if cfg!(target_arch = "aarch64") {
        (183, AARCH64)
    } else {
        (62, X86_64)
    };
    let code = code.concat();
    let size = HEADERS + code.len() as u64;
    // Each with its width in bytes.
    let fields = [
        (2, 2),                 // a program that lies where it says
        (machine, 2),           // for this processor
        (1, 4),                 // version
        (ADDRESS + HEADERS, 8), // its first instruction
        (64, 8),                // the segment's header is behind this one
        (0, 8),                 // there are no sections
        (0, 4),                 // nor flags
        (64, 2),                // size of this header
        (56, 2),                // and of the segment's,
        (1, 2),                 // of which there is one
        (0, 6),                 // all about sections
        (1, 4),                 // the segment is loaded,
        (5, 4),                 // read and executed;
        (0, 8),                 // it is the file from its beginning
        (ADDRESS, 8),           // in virtual memory
        (ADDRESS, 8),           // and in physical, which nobody reads
        (size, 8),              // as long in the file
        (size, 8),              // as in memory
        (0x1_0000, 8),          // aligned for the largest pages there are
    ];
    // 64 bits, the lowest byte first, version 1.
    let mut file = b"\x7fELF\x02\x01\x01".to_vec();
    file.resize(16, 0);
    for (value, width) in fields {
        file.extend_from_slice(&u64::to_le_bytes(value)[..width]);
    }
    file.extend(code);
    file
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;
    use std::os::unix::process::ExitStatusExt as _;
    use std::process::Command;

    use super::*;

    #[test]
    fn the_program_in_the_image_waits_until_it_is_killed() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("image.tar");
        fs::write(&file, tar()).unwrap();
        let mut unpack = Command::new("tar");
        unpack.arg("-C").arg(directory.path()).arg("-xf").arg(&file);
        assert!(unpack.status().unwrap().success());

        let mut program = Command::new(directory.path().join(PROGRAM))
            .spawn()
            .unwrap();
        let stat = format!("/proc/{}/stat", program.id());
        // Behind its name: R or D while it is on its way, S when it waits, Z when it has ended.
        let state = || {
            let stat = fs::read_to_string(&stat).unwrap();
            let (_, behind) = stat.rsplit_once(") ").unwrap();
            behind.chars().next()
        };
        while matches!(state(), Some('R' | 'D')) {
            std::thread::yield_now();
        }
        assert_eq!(state(), Some('S'));
        program.kill().unwrap();
        assert_eq!(program.wait().unwrap().signal(), Some(9));
    }
}
