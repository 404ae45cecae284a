//! The format of a snapshot file: a header, the state in checksummed blocks, and a trailer that describes them.
//!
//! ```text
//! magic (8) | header length, header CRC (4 + 4) | header
//! block length, block CRC (4 + 4) | block            as often as needed, blocks of up to 1 MiB
//! 0 (4) | length of all blocks (8) | CRC of this footer (4)
//! ```
//! Numbers are little-endian, and checksums are CRC-32C. A block is verified before it is used, and the file must end exactly at
//! the footer. So both corruption and truncation are detected.

use std::io::{self, BufReader, BufWriter, Read, Write};
use std::path::Path;

use prost::Message;
use quorate_core::{State, snapshot};
use quorate_proto::peer;

use super::AppliedState;
use crate::convert::{
    ConvertError, from_log_id, from_stored_membership, to_log_id, to_stored_membership,
};
use crate::files::{Files, Open, Sequential};
use crate::storage::throttle::Throttle;
use crate::types::LogId;

/// The first bytes of every snapshot file. The last two are the version of the container format.
const MAGIC: [u8; 8] = *b"qrsnap01";
/// A block is checked before it is used, so it has to fit in memory several times over.
const BLOCK_BYTES: usize = 1 << 20;
/// The maximum header size. A header contains only the ids and addresses of a few nodes.
const HEADER_LIMIT: u32 = 1 << 20;

/// Why a file is not a valid snapshot.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FileError {
    /// The file could not be read, or a checksum is wrong.
    #[error("cannot read the file")]
    Io(#[from] io::Error),
    /// The header contains an invalid membership.
    #[error("the header is invalid")]
    Header(#[source] ConvertError),
    /// The header is not valid protobuf.
    #[error("cannot decode the header")]
    HeaderBytes(#[from] prost::DecodeError),
    /// The state is corrupt, or was written by a newer program.
    #[error("cannot read the state")]
    State(#[from] snapshot::SnapshotError),
    /// The file is intact, but has an unexpected cluster or log position.
    #[error(
        "this is not the expected snapshot: it belongs to cluster {cluster} and ends with {last:?}"
    )]
    OtherSnapshot {
        /// The cluster it was written in.
        cluster: String,
        /// The entry it ends with.
        last: Option<LogId>,
    },
}

/// A snapshot's header.
#[derive(Clone, Debug)]
pub(crate) struct Header {
    /// The cluster it belongs to.
    pub(crate) cluster: String,
    /// The snapshot's log position and membership.
    pub(crate) applied_state: AppliedState,
}

/// Writes a snapshot file and fsyncs it. The caller must sync the directory.
pub(super) fn write(
    files: &dyn Files,
    path: &Path,
    header: &Header,
    state: &State,
    throttle: Throttle,
) -> io::Result<()> {
    let file = Sequential::new(files.open(path, Open::Create)?);
    let mut out = BufWriter::new(file);
    out.write_all(&MAGIC)?;
    write_checked(&mut out, &encode_header(header))?;
    let mut blocks = BlockWriter::new(out);
    snapshot::write(state, &mut throttle.hold(&mut blocks))?;
    let file = blocks
        .finish()?
        .into_inner()
        .map_err(io::IntoInnerError::into_error)?;
    file.file().sync_data()
}

/// Reads and verifies a snapshot file. Returns its header, state and length.
pub(super) fn read(files: &dyn Files, path: &Path) -> Result<(Header, State, u64), FileError> {
    let file = files.open(path, Open::Read)?;
    let length = file.len()?;
    let mut input = BufReader::with_capacity(BLOCK_BYTES, Sequential::new(file));
    let header = read_header(&mut input)?;
    let mut blocks = BlockReader::new(input);
    let state = snapshot::read(&mut blocks)?;
    blocks.finish()?;
    Ok((header, state, length))
}

/// Verifies a file's checksums without decoding the state. A received snapshot must pass this check before it is installed.
pub(super) fn check(files: &dyn Files, path: &Path) -> Result<Header, FileError> {
    let file = Sequential::new(files.open(path, Open::Read)?);
    let mut input = BufReader::with_capacity(BLOCK_BYTES, file);
    let header = read_header(&mut input)?;
    let mut blocks = BlockReader::new(input);
    io::copy(&mut blocks, &mut io::sink())?;
    blocks.finish()?;
    Ok(header)
}

/// Whether the file is truncated or fails its checksums.
pub(super) fn is_damaged(files: &dyn Files, path: &Path) -> bool {
    use io::ErrorKind::{InvalidData, UnexpectedEof};
    let checked = check(files, path);
    matches!(checked, Err(FileError::Io(error)) if matches!(error.kind(), InvalidData | UnexpectedEof))
}

fn encode_header(header: &Header) -> Vec<u8> {
    peer::SnapshotHeader {
        vote: None,
        last: header.applied_state.last.map(from_log_id),
        membership: Some(from_stored_membership(&header.applied_state.membership)),
        length: 0,
        cluster_id: header.cluster.clone(),
        target: 0,
        offset: 0,
    }
    .encode_to_vec()
}

fn read_header(input: &mut impl Read) -> Result<Header, FileError> {
    if read_array::<8>(input)? != MAGIC {
        return Err(damaged("it does not begin as a snapshot").into());
    }
    let header = peer::SnapshotHeader::decode(&*read_header_bytes(input)?)?;
    let membership =
        to_stored_membership(header.membership.unwrap_or_default()).map_err(FileError::Header)?;
    Ok(Header {
        cluster: header.cluster_id,
        applied_state: AppliedState {
            last: header.last.map(to_log_id),
            membership,
        },
    })
}

/// The bytes of a header, written by [`write_checked`].
pub(crate) fn read_header_bytes(input: &mut impl Read) -> io::Result<Vec<u8>> {
    let length = u32::from_le_bytes(read_array(input)?);
    let crc = u32::from_le_bytes(read_array(input)?);
    if length > HEADER_LIMIT {
        return Err(damaged("its header is too long"));
    }
    read_checked(input, length, crc, "its header is damaged")
}

/// Writes the length and checksum of `bytes`, followed by `bytes`.
pub(crate) fn write_checked(out: &mut impl Write, bytes: &[u8]) -> io::Result<()> {
    out.write_all(&length_of(bytes).to_le_bytes())?;
    out.write_all(&crc32c::crc32c(bytes).to_le_bytes())?;
    out.write_all(bytes)
}

fn damaged(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn length_of(bytes: &[u8]) -> u32 {
    u32::try_from(bytes.len()).expect("headers and blocks are far below 4 GiB")
}

pub(crate) fn read_array<const N: usize>(input: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes)?;
    Ok(bytes)
}

fn read_checked(
    input: &mut impl Read,
    length: u32,
    crc: u32,
    what: &'static str,
) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; length as usize];
    input.read_exact(&mut bytes)?;
    if crc32c::crc32c(&bytes) == crc {
        Ok(bytes)
    } else {
        Err(damaged(what))
    }
}

fn footer(total: u64) -> [u8; 12] {
    let mut footer = [0; 12];
    footer[..8].copy_from_slice(&total.to_le_bytes());
    footer[8..].copy_from_slice(&crc32c::crc32c(&total.to_le_bytes()).to_le_bytes());
    footer
}

/// A writer that splits its input into checksummed blocks.
pub(crate) struct BlockWriter<W: Write> {
    out: W,
    block: Vec<u8>,
    total: u64,
}

impl<W: Write> BlockWriter<W> {
    /// Wraps `out`, without writing anything yet.
    pub(crate) fn new(out: W) -> Self {
        Self {
            out,
            block: Vec::with_capacity(BLOCK_BYTES),
            total: 0,
        }
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }
        write_checked(&mut self.out, &self.block)?;
        self.total += self.block.len() as u64;
        self.block.clear();
        Ok(())
    }

    /// Writes the last block and the footer.
    pub(crate) fn finish(mut self) -> io::Result<W> {
        self.end_block()?;
        self.out.write_all(&0_u32.to_le_bytes())?;
        self.out.write_all(&footer(self.total))?;
        Ok(self.out)
    }
}

impl<W: Write> Write for BlockWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let taken = bytes.len().min(BLOCK_BYTES - self.block.len());
        self.block.extend_from_slice(&bytes[..taken]);
        if self.block.len() == BLOCK_BYTES {
            self.end_block()?;
        }
        Ok(taken)
    }

    /// Does nothing. A block is written only when it is full or the file ends.
    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// A reader that verifies each block and yields its content.
pub(crate) struct BlockReader<R: Read> {
    input: R,
    block: Vec<u8>,
    used: usize,
    total: u64,
    ended: bool,
}

impl<R: Read> BlockReader<R> {
    /// `input` must be positioned at the first block.
    pub(crate) fn new(input: R) -> Self {
        Self {
            input,
            block: Vec::new(),
            used: 0,
            total: 0,
            ended: false,
        }
    }

    fn next_block(&mut self) -> io::Result<()> {
        let length = u32::from_le_bytes(read_array(&mut self.input)?);
        self.used = 0;
        if length == 0 {
            self.block.clear();
            self.ended = true;
            return Ok(());
        }
        if length as usize > BLOCK_BYTES {
            return Err(damaged("a block is too long"));
        }
        let crc = u32::from_le_bytes(read_array(&mut self.input)?);
        self.block = read_checked(&mut self.input, length, crc, "a block is damaged")?;
        self.total += u64::from(length);
        Ok(())
    }

    /// Checks that only the footer remains, and that it matches the bytes read.
    pub(crate) fn finish(mut self) -> io::Result<()> {
        if self.used < self.block.len() {
            return Err(damaged("it has data after the state"));
        }
        if !self.ended {
            self.next_block()?;
        }
        if !self.ended {
            return Err(damaged("it has data after the state"));
        }
        if read_array::<12>(&mut self.input)? != footer(self.total) {
            return Err(damaged("its trailer does not match its content"));
        }
        match self.input.read(&mut [0])? {
            0 => Ok(()),
            _ => Err(damaged("it has data after its trailer")),
        }
    }
}

impl<R: Read> Read for BlockReader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.used == self.block.len() && !self.ended {
            self.next_block()?;
        }
        let given = into.len().min(self.block.len() - self.used);
        into[..given].copy_from_slice(&self.block[self.used..self.used + given]);
        self.used += given;
        Ok(given)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn written(body: &[u8]) -> Vec<u8> {
        let mut blocks = BlockWriter::new(Vec::new());
        blocks.write_all(body).unwrap();
        blocks.finish().unwrap()
    }

    fn read_back(bytes: &[u8]) -> io::Result<Vec<u8>> {
        let mut blocks = BlockReader::new(bytes);
        let mut body = Vec::new();
        blocks.read_to_end(&mut body)?;
        blocks.finish()?;
        Ok(body)
    }

    #[test]
    fn bodies_of_any_length_come_back() {
        for length in [
            0,
            1,
            BLOCK_BYTES - 1,
            BLOCK_BYTES,
            BLOCK_BYTES + 1,
            3 * BLOCK_BYTES,
        ] {
            let body: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            assert!(read_back(&written(&body)).unwrap() == body, "{length}");
        }
    }

    #[test]
    fn every_flipped_byte_and_every_cut_is_noticed() {
        let whole = written(b"a state of some length");
        for at in 0..whole.len() {
            let mut flipped = whole.clone();
            flipped[at] ^= 0x10;
            assert!(read_back(&flipped).is_err(), "byte {at} flipped");
            assert!(read_back(&whole[..at]).is_err(), "cut after {at}");
        }
        let longer = [&*whole, b"x"].concat();
        assert!(read_back(&longer).is_err());
    }
}
