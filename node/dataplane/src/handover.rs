//! Passes listening sockets to a new data-plane process over a Unix socket, so that connections in their accept queues are not lost.

use std::fs::{self, File, Permissions};
use std::io::{self, IoSlice, IoSliceMut};
use std::mem::MaybeUninit;
use std::os::fd::{AsFd, AsRawFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::Path;
use std::time::Duration;

use rustix::net::{
    RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, SendAncillaryBuffer,
    SendAncillaryMessage, SendFlags, recvmsg, sendmsg,
};
use socket2::Socket;

/// The handover timeout. After it, the new process binds its own sockets, which the old process's ports allow.
const LIMIT: Duration = Duration::from_secs(3);

/// Calls `open` with a short path to the socket, because a socket's address holds only 107 bytes.
fn at<T>(directory: &Path, open: impl FnOnce(&str) -> io::Result<T>) -> io::Result<T> {
    let directory = File::open(directory)?;
    open(&format!(
        "/proc/self/fd/{}/handover.sock",
        directory.as_raw_fd()
    ))
}

/// The sockets of the process that serves `directory` now, if there is one.
pub(crate) fn inherit(directory: &Path) -> Vec<Socket> {
    let Ok(stream) = at(directory, |path| UnixStream::connect(path)) else {
        return Vec::new();
    };
    // Change the socket file's attributes to wake the old process, which watches the directory.
    let _ = at(directory, |path| {
        fs::set_permissions(path, Permissions::from_mode(0o600))
    });
    let _ = stream.set_read_timeout(Some(LIMIT));
    let receive = || {
        let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))];
        let mut control = RecvAncillaryBuffer::new(&mut space);
        recvmsg(
            &stream,
            &mut [IoSliceMut::new(&mut [0])],
            &mut control,
            RecvFlags::CMSG_CLOEXEC,
        )
        .ok()?;
        let mut messages = control.drain();
        match messages.next()? {
            RecvAncillaryMessage::ScmRights(mut descriptors) => {
                descriptors.next().map(Socket::from)
            }
            _ => None,
        }
    };
    std::iter::from_fn(receive).collect()
}

pub(crate) struct Handover(UnixListener);

impl Handover {
    pub(crate) fn listen(directory: &Path) -> io::Result<Self> {
        at(directory, |path| {
            let _ = fs::remove_file(path);
            let listener = UnixListener::bind(path)?;
            fs::set_permissions(path, Permissions::from_mode(0o600))?;
            listener.set_nonblocking(true).map(|()| Self(listener))
        })
    }

    /// Sends the sockets to a successor, if one is waiting.
    pub(crate) fn serve<'a>(&self, sockets: impl Iterator<Item = &'a Socket>) {
        let Ok((stream, _)) = self.0.accept() else {
            return;
        };
        let _ = stream.set_write_timeout(Some(LIMIT));
        for socket in sockets {
            let (mut space, descriptors) = (
                [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(1))],
                [socket.as_fd()],
            );
            let mut control = SendAncillaryBuffer::new(&mut space);
            control.push(SendAncillaryMessage::ScmRights(&descriptors));
            if sendmsg(
                &stream,
                &[IoSlice::new(&[0])],
                &mut control,
                SendFlags::NOSIGNAL,
            )
            .is_err()
            {
                return;
            }
        }
    }
}
