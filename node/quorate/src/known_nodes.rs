//! Caches a cluster's node addresses in `~/.quorate/nodes`. AWS's settings hold only one endpoint, so the cache lets a command
//! fail over when that node is down.

use std::fs;
use std::path::{Path, PathBuf};

/// The most addresses that are read from or written to the file.
const NODES_MAX: usize = 16;

/// The cache file for one configured endpoint.
pub(crate) struct KnownNodes(PathBuf);

impl KnownNodes {
    /// Returns `None` for an endpoint without TLS, because only TLS detects that a cached address now belongs to another cluster.
    pub(crate) fn of(endpoint: &str, home: &Path) -> Option<Self> {
        let name = endpoint
            .strip_prefix("https://")?
            .replace(|it: char| !it.is_ascii_alphanumeric(), "-");
        Some(Self(home.join(".quorate/nodes").join(name)))
    }

    pub(crate) fn read(&self) -> Vec<String> {
        let text = fs::read_to_string(&self.0).unwrap_or_default();
        let addresses = text.lines().filter(|line| is_address(line)).take(NODES_MAX);
        addresses
            .map(|address| format!("https://{address}"))
            .collect()
    }

    /// Stores each node's `HOST:PORT`. Write errors are ignored, because they only disable failover.
    pub(crate) fn write(&self, addresses: &[&str]) {
        let text: String = addresses
            .iter()
            .take(NODES_MAX)
            .flat_map(|one| [one, "\n"])
            .collect();
        if fs::read_to_string(&self.0).is_ok_and(|known| known == text) {
            return;
        }

        let _ = self
            .0
            .parent()
            .map_or(Ok(()), fs::create_dir_all)
            .and_then(|()| quorate_files::write_unsynced(&self.0, text.as_bytes()));
    }
}

fn is_address(text: &str) -> bool {
    text.rsplit_once(':').is_some_and(|(host, port)| {
        let fits = |byte: u8| byte.is_ascii_alphanumeric() || b".-:[]".contains(&byte);
        !host.is_empty() && host.bytes().all(fits) && port.parse::<u16>().is_ok()
    })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn only_addresses_are_read_back_and_only_for_their_endpoint() {
        let home = tempfile::tempdir().unwrap();
        let of = |endpoint| KnownNodes::of(endpoint, home.path());
        of("https://a:1")
            .unwrap()
            .write(&["a:1", "[::1]:2", "b/c:3"]);
        assert_eq!(
            of("https://a:1").unwrap().read(),
            ["https://a:1", "https://[::1]:2"]
        );
        assert!(of("https://b:1").unwrap().read().is_empty());
        assert!(of("http://a:1").is_none());
    }
}
