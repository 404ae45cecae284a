//! Builds the pause image, whose only program sleeps until it gets SIGTERM. The program is a few machine instructions, so no registry is needed.

use bytes::Bytes;

/// The image's name. Engines cache the image, so change the tag whenever the program changes.
pub(super) const IMAGE: &str = "quorate-pause:2";

/// The only file in the image.
const PROGRAM: &str = "pause";

/// x86-64 code that blocks SIGTERM, waits for it, and exits. The kernel discards a signal that a container's first process has
/// neither blocked nor a handler for, so a machine's shutdown would wait for the container.
const X86_64: &[&[u8]] = &[
    &[0x68, 0x00, 0x40, 0, 0],    // push 0x4000, the set of SIGTERM
    &[0x31, 0xff],                // xor edi, edi
    &[0x48, 0x89, 0xe6],          // mov rsi, rsp
    &[0x31, 0xd2],                // xor edx, edx
    &[0x41, 0xba, 0x08, 0, 0, 0], // mov r10d, 8
    &[0xb8, 0x0e, 0, 0, 0],       // mov eax, 14
    &[0x0f, 0x05],                // syscall: rt_sigprocmask
    &[0x48, 0x89, 0xe7],          // wait: mov rdi, rsp
    &[0x31, 0xf6],                // xor esi, esi
    &[0xb8, 0x80, 0, 0, 0],       // mov eax, 128
    &[0x0f, 0x05],                // syscall: rt_sigtimedwait
    &[0x85, 0xc0],                // test eax, eax
    &[0x78, 0xf0],                // js wait
    &[0x31, 0xff],                // xor edi, edi
    &[0xb8, 0x3c, 0, 0, 0],       // mov eax, 60
    &[0x0f, 0x05],                // syscall: exit
];

/// The ARM64 code for what [`X86_64`] does.
const AARCH64: &[u32] = &[
    0xd288_0000, // mov x0, 0x4000
    0xf81f_0fe0, // str x0, [sp, -16]!
    0xd280_0000, // mov x0, 0
    0x9100_03e1, // mov x1, sp
    0xd280_0002, // mov x2, 0
    0xd280_0103, // mov x3, 8
    0xd280_10e8, // mov x8, 135
    0xd400_0001, // svc 0: rt_sigprocmask
    0x9100_03e0, // wait: mov x0, sp
    0xd280_0001, // mov x1, 0
    0xd280_1128, // mov x8, 137
    0xd400_0001, // svc 0: rt_sigtimedwait
    0xb7ff_ff80, // tbnz x0, 63, wait
    0xd280_0000, // mov x0, 0
    0xd280_0ba8, // mov x8, 93
    0xd400_0001, // svc 0: exit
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
        (
            183,
            AARCH64.iter().flat_map(|it| it.to_le_bytes()).collect(),
        )
    } else {
        (62, X86_64.concat())
    };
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
    use std::process::Command;

    use super::*;

    #[test]
    fn the_program_in_the_image_waits_until_it_is_asked_to_end() {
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
        rustix::process::kill_process(
            rustix::process::Pid::from_child(&program),
            rustix::process::Signal::TERM,
        )
        .unwrap();
        assert_eq!(program.wait().unwrap().code(), Some(0));
    }
}
