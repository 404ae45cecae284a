//! Lets a child process notice that its agent has died or hangs. The agent writes to the child's stdin at intervals.

use std::io;
use std::sync::mpsc;
use std::time::Duration;

use quorate_resources::fault::LEASE_MS;
use tokio::io::AsyncWriteExt as _;
use tokio::process::ChildStdin;

const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn send(stdin: &mut ChildStdin) -> ! {
    loop {
        let _ = stdin.write_all(b"\n").await;
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Blocks until stdin closes, or until keepalives have begun and then ceased for the length of a lease.
pub(crate) fn wait_for_end() -> io::Result<()> {
    let (sender, keepalives) = mpsc::channel();
    std::thread::Builder::new().spawn(move || {
        io::stdin()
            .lines()
            .map_while(Result::ok)
            .try_for_each(|line| sender.send(line))
    })?;
    let _ = keepalives.recv();
    while keepalives
        .recv_timeout(Duration::from_millis(LEASE_MS))
        .is_ok()
    {}
    Ok(())
}
