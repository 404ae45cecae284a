//! An image as `docker save` writes it, in a temporary file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufWriter, Read, Seek as _, SeekFrom};

use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Deserialize;

/// The size limit for `manifest.json` and for an image's configuration.
const DOCUMENT_BYTES_MAX: u64 = 16 << 20;

pub(super) struct Archive {
    file: File,
    /// The offset and the size of each entry.
    entries: BTreeMap<String, (u64, u64)>,
}

/// One image in `manifest.json`: the archive paths of its configuration and layers.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Contents {
    pub(super) config: String,
    pub(super) layers: Option<Vec<String>>,
}

impl Archive {
    pub(super) fn open(mut file: File) -> io::Result<Self> {
        file.rewind()?;
        let (mut entries, mut links) = (BTreeMap::new(), Vec::new());
        for entry in tar::Archive::new(&file).entries_with_seek()? {
            let entry = entry?;
            let name = entry.path()?.to_string_lossy().into_owned();
            match entry.link_name()? {
                Some(target) => links.push((
                    name,
                    target
                        .to_string_lossy()
                        .trim_start_matches("../")
                        .to_owned(),
                )),
                None => _ = entries.insert(name, (entry.raw_file_position(), entry.size())),
            }
        }
        // A layer that occurs twice is a link the second time.
        for (name, target) in links {
            entries.extend(entries.get(&target).copied().map(|place| (name, place)));
        }
        Ok(Self { file, entries })
    }

    fn entry(&self, name: &str) -> io::Result<impl Read> {
        let (offset, size) = *self
            .entries
            .get(name)
            .ok_or_else(|| io::Error::other(format!("the engine's export lacks {name}")))?;
        (&self.file).seek(SeekFrom::Start(offset))?;
        Ok((&self.file).take(size))
    }

    pub(super) fn document(&self, name: &str) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.entry(name)?
            .take(DOCUMENT_BYTES_MAX)
            .read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    pub(super) fn contents(&self) -> io::Result<Contents> {
        let all: Vec<Contents> = serde_json::from_slice(&self.document("manifest.json")?)?;
        all.into_iter()
            .next()
            .ok_or_else(|| io::Error::other("the engine's export has no image"))
    }

    /// Returns the compressed layer and its compression, `gzip` or `zstd`. Compression is deterministic.
    pub(super) fn layer(&self, name: &str) -> io::Result<(File, &'static str)> {
        let (mut file, mut magic) = (tempfile::tempfile()?, Vec::new());
        self.entry(name)?.take(4).read_to_end(&mut magic)?;
        let is_zstd = magic == [0x28, 0xb5, 0x2f, 0xfd];
        if is_zstd || magic.starts_with(&[0x1f, 0x8b]) {
            io::copy(&mut self.entry(name)?, &mut file)?;
        } else {
            let mut encoder = GzEncoder::new(BufWriter::new(&file), Compression::fast());
            io::copy(&mut self.entry(name)?, &mut encoder)?;
            encoder.finish()?.into_inner()?;
        }
        Ok((file, if is_zstd { "zstd" } else { "gzip" }))
    }
}
