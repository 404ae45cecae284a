//! Builds the pause image, whose only program sleeps forever. The program is a few machine instructions, so no registry is needed.

use bytes::Bytes;

/// The image's name. Engines cache the image, so change the tag whenever the program changes.
pub(super) const IMAGE: &str = "quorate-pause:1";

/// The only file in the image.
const PROGRAM: &str = "pause";

/// x86-64 code that calls `pause()` in a loop.
const X86_64: &[&[u8]] = &[
    &[0xb8, 34, 0, 0, 0], // mov eax, 34
    &[0x0f, 0x05],        // syscall
    &[0xeb, 0xf7],        // jmp to the first
];

/// ARM64 code that calls `ppoll()` without descriptors or a timeout, because this architecture has no `pause()` system call.
const AARCH64: &[&[u8]] = &[
    &[0x00, 0x00, 0x80, 0xd2], // mov x0, 0
    &[0x01, 0x00, 0x80, 0xd2], // mov x1, 0
    &[0x02, 0x00, 0x80, 0xd2], // mov x2, 0
    &[0x03, 0x00, 0x80, 0xd2], // mov x3, 0
    &[0x28, 0x09, 0x80, 0xd2], // mov x8, 73
    &[0x01, 0x00, 0x00, 0xd4], // svc 0
    &[0xfa, 0xff, 0xff, 0x17], // b to the first
];

/// The Dockerfile instructions to apply when importing the image.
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

/// Builds a static executable for this build's architecture: the ELF header, one program header, and the code.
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
    // Each field is a value and its width in bytes.
    let fields = [
        (2, 2),                 // e_type: ET_EXEC
        (machine, 2),           // e_machine
        (1, 4),                 // e_version
        (ADDRESS + HEADERS, 8), // e_entry
        (64, 8),                // e_phoff: the program header follows the ELF header
        (0, 8),                 // e_shoff: no sections
        (0, 4),                 // e_flags
        (64, 2),                // e_ehsize
        (56, 2),                // e_phentsize
        (1, 2),                 // e_phnum
        (0, 6),                 // e_shentsize, e_shnum, e_shstrndx
        (1, 4),                 // p_type: PT_LOAD
        (5, 4),                 // p_flags: read and execute
        (0, 8),                 // p_offset: the start of the file
        (ADDRESS, 8),           // p_vaddr
        (ADDRESS, 8),           // p_paddr: unused
        (size, 8),              // p_filesz
        (size, 8),              // p_memsz
        (0x1_0000, 8),          // p_align: the largest page size
    ];
    // e_ident: 64-bit, little-endian, version 1.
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
        // The state follows the name: R or D while starting, S while sleeping, and Z after the exit.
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
