//! Steady load on keep-alive connections. Every request is a POST that takes a while, so no retry hides a failure.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::sync::{Arc, Mutex, Weak};

use super::*;

const CLIENTS: usize = 6;
const REQUEST: &[u8] = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\n0.05";

type Outcomes = Mutex<Vec<Result<String, String>>>;

/// Background HTTP clients, which stop on drop.
pub(super) struct Traffic(Arc<Outcomes>);

impl Traffic {
    pub(super) fn start(address: &str) -> Self {
        let outcomes = Arc::<Outcomes>::default();
        for _ in 0..CLIENTS {
            let (address, outcomes) = (address.to_owned(), Arc::downgrade(&outcomes));
            std::thread::spawn(move || send(&address, &outcomes));
        }
        Self(outcomes)
    }

    /// Waits until the newest 60 answers are all `version`, and returns the failures since the last call.
    pub(super) async fn failures_until(&self, version: &str) -> Vec<String> {
        let before = self.0.lock().unwrap().len();
        eventually(&format!("only {version} answers"), TASK_LIMIT, || async {
            let all = self.0.lock().unwrap();
            (all.len() > before + 60
                && all
                    .iter()
                    .rev()
                    .take(60)
                    .all(|one| one.as_deref() == Ok(version)))
            .then_some(())
        })
        .await;
        self.0
            .lock()
            .unwrap()
            .drain(..)
            .filter_map(Result::err)
            .collect()
    }

    pub(super) async fn expect(&self, version: &str, through: &str) {
        assert_eq!(
            self.failures_until(version).await,
            [""; 0],
            "through {through}"
        );
    }
}

fn send(address: &str, outcomes: &Weak<Outcomes>) {
    let mut connection = None;
    while let Some(outcomes) = outcomes.upgrade() {
        let outcome = request(address, &mut connection).map_err(|error| error.to_string());
        if outcome.is_err() {
            std::thread::sleep(Duration::from_millis(50));
        }
        outcomes.lock().unwrap().push(outcome);
    }
}

/// The body of a 200. The connection is kept unless the response closes it.
fn request(address: &str, connection: &mut Option<BufReader<TcpStream>>) -> io::Result<String> {
    let mut stream = connection
        .take()
        .map_or_else(|| TcpStream::connect(address).map(BufReader::new), Ok)?;
    stream
        .get_mut()
        .set_read_timeout(Some(Duration::from_secs(10)))?;
    stream.get_mut().write_all(REQUEST)?;
    let mut head = String::new();
    while stream.read_line(&mut head)? > 2 {}
    head.make_ascii_lowercase();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok())
        .filter(|_| head.starts_with("http/1.1 200"));
    let mut body = vec![0; length.ok_or_else(|| io::Error::other(format!("{head:?}")))?];
    stream.read_exact(&mut body)?;
    *connection = (!head.contains("connection: close")).then_some(stream);
    Ok(String::from_utf8_lossy(&body).into_owned())
}
