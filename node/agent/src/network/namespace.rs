//! Opens sockets in another network namespace.

use std::fs::File;
use std::io;
use std::os::fd::AsFd as _;

use rustix::thread::{LinkNameSpaceType, UnshareFlags, move_into_link_name_space};

/// The network namespace of a process.
pub(crate) fn of_process(pid: i64) -> io::Result<File> {
    File::open(format!("/proc/{pid}/ns/net"))
}

/// Runs `open` on a thread that enters the namespace and ends afterwards. A socket stays in the namespace that it was created in.
pub(crate) fn enter<T: Send>(
    namespace: &File,
    open: impl FnOnce() -> io::Result<T> + Send,
) -> io::Result<T> {
    on_own_thread(|| {
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        open()
    })
}

/// A new network namespace, which lasts as long as the file or a socket in it.
pub(crate) fn create() -> io::Result<File> {
    on_own_thread(|| {
        #[expect(
            deprecated,
            reason = "it is unsound only with the flag that unshares file descriptors"
        )]
        rustix::thread::unshare(UnshareFlags::NEWNET)?;
        File::open("/proc/thread-self/ns/net")
    })
}

fn on_own_thread<T: Send>(work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, work)?;
        thread
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("the thread panicked")))
    })
}
