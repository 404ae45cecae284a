//! Encrypts a backup with a key file: XChaCha20-Poly1305 in the STREAM construction, so that cutting or reordering is detected.
//!
//! The file consists of `qrenc001`, the key's fingerprint, a random nonce prefix, and frames. Each frame has a flag that marks
//! the last frame, a length, and the ciphertext. A file that starts with `qrenc002` has a key of its own; see [`FileKey`].

use std::borrow::Borrow;
use std::io::{self, BufRead, Read, Write};

use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce};

use serde::{Deserialize, Serialize};

use super::{FINGERPRINT_DIGITS, KEY_BYTES, Key, Keychain, NONCE_BYTES, derived};
use crate::entropy;

const MAGIC: &[u8; 8] = b"qrenc001";
const FILE_KEY_MAGIC: &[u8; 8] = b"qrenc002";
const PREFIX_BYTES: usize = 16;
const FRAME_BYTES: usize = 64 * 1024;
const TAG_BYTES: usize = 16;

struct Frames {
    cipher: XChaCha20Poly1305,
    prefix: [u8; PREFIX_BYTES],
    count: u64,
}

/// The key of one backup file. It derives from the key file and from the file's nonce prefix, so a node can give it to a client that
/// has no key file, and the client learns nothing about other backups.
#[derive(Serialize, Deserialize)]
pub struct FileKey {
    fingerprint: String,
    prefix: [u8; PREFIX_BYTES],
    key: [u8; KEY_BYTES],
}

impl FileKey {
    /// The key for a new file.
    #[must_use]
    pub fn new(keychain: &Keychain) -> Self {
        Self::of(&keychain.current(), entropy::bytes())
    }

    fn of(key: &Key, prefix: [u8; PREFIX_BYTES]) -> Self {
        Self {
            fingerprint: key.fingerprint.clone(),
            prefix,
            key: derived(&key.root, &format!("backup {}", hex::encode(prefix))),
        }
    }

    /// Writes the file's header. The key must encrypt only this one file.
    pub fn encryptor<W: Write>(&self, mut to: W) -> io::Result<Encryptor<W>> {
        to.write_all(&[FILE_KEY_MAGIC, self.fingerprint.as_bytes(), &self.prefix].concat())?;
        Ok(Encryptor {
            to,
            frames: self.frames(),
            pending: Vec::new(),
        })
    }

    /// Reads the file that this key has encrypted.
    pub fn decrypted<'a>(&self, mut from: impl Read + 'a) -> io::Result<Box<dyn Read + 'a>> {
        from.read_exact(&mut [0; MAGIC.len() + FINGERPRINT_DIGITS + PREFIX_BYTES])?;
        Ok(Decryptor::boxed(from, self.frames()))
    }

    fn frames(&self) -> Frames {
        Frames::with_key(self.key, self.prefix)
    }
}

impl Frames {
    fn new(key: &Key, prefix: [u8; PREFIX_BYTES]) -> Self {
        Self::with_key(derived(&key.root, "backups"), prefix)
    }

    fn with_key(key: [u8; KEY_BYTES], prefix: [u8; PREFIX_BYTES]) -> Self {
        Self {
            cipher: XChaCha20Poly1305::new(&key.into()),
            prefix,
            count: 0,
        }
    }

    fn next_nonce(&mut self) -> XNonce {
        let mut nonce = [0; NONCE_BYTES];
        nonce[..PREFIX_BYTES].copy_from_slice(&self.prefix);
        nonce[PREFIX_BYTES..].copy_from_slice(&self.count.to_be_bytes());
        self.count += 1;
        nonce.into()
    }
}

/// Encrypts what is written to it. Without [`Encryptor::finish`] the result is incomplete.
pub struct Encryptor<W> {
    to: W,
    frames: Frames,
    pending: Vec<u8>,
}

impl<W: Write> Encryptor<W> {
    /// Writes the header.
    pub fn new(keychain: &Keychain, mut to: W) -> io::Result<Self> {
        let (key, prefix) = (keychain.current(), entropy::bytes());
        to.write_all(&[MAGIC, key.fingerprint.as_bytes(), &prefix].concat())?;
        Ok(Self {
            to,
            frames: Frames::new(&key, prefix),
            pending: Vec::new(),
        })
    }

    /// Writes the last frame.
    pub fn finish(mut self) -> io::Result<()> {
        self.write_frame(true)
    }

    fn write_frame(&mut self, is_last: bool) -> io::Result<()> {
        let (nonce, flag) = (self.frames.next_nonce(), [u8::from(is_last)]);
        let sealed = self
            .frames
            .cipher
            .encrypt(
                &nonce,
                Payload {
                    msg: &self.pending,
                    aad: &flag,
                },
            )
            .expect("a frame is small");
        self.pending.clear();
        let length = u32::try_from(sealed.len()).expect("a frame is small");
        self.to
            .write_all(&[&flag[..], &length.to_be_bytes(), &sealed].concat())
    }
}

impl<W: Write> Write for Encryptor<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.pending.len() == FRAME_BYTES {
            self.write_frame(false)?;
        }
        let taken = bytes.len().min(FRAME_BYTES - self.pending.len());
        self.pending.extend_from_slice(&bytes[..taken]);
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

struct Decryptor<R> {
    from: R,
    frames: Frames,
    plain: io::Cursor<Vec<u8>>,
    has_ended: bool,
}

/// Reads a backup, which is decrypted if it is encrypted. `keychain` is called only then.
pub fn decrypted<'a>(
    mut from: impl BufRead + 'a,
    keychain: impl FnOnce() -> Result<Keychain, String>,
) -> io::Result<Box<dyn Read + 'a>> {
    if !is_encrypted(from.fill_buf()?) {
        return Ok(Box::new(from));
    }
    decryptor(from, keychain)
}

/// Reads a file that must be encrypted with one of the keychain's keys.
pub fn decrypted_with<'a>(
    from: impl Read + 'a,
    keychain: &Keychain,
) -> io::Result<Box<dyn Read + 'a>> {
    decryptor(from, || Ok(keychain))
}

fn decryptor<'a, K: Borrow<Keychain>>(
    mut from: impl Read + 'a,
    keychain: impl FnOnce() -> Result<K, String>,
) -> io::Result<Box<dyn Read + 'a>> {
    let (mut head, mut prefix) = ([0; MAGIC.len() + FINGERPRINT_DIGITS], [0; PREFIX_BYTES]);
    from.read_exact(&mut head)
        .and_then(|()| from.read_exact(&mut prefix))?;
    if !is_encrypted(&head) {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it is damaged, or not encrypted",
        ));
    }
    let wanted = head[MAGIC.len()..].escape_ascii().to_string();
    let wrong = |why: String| {
        io::Error::other(format!("it is encrypted with the key file {wanted}: {why}"))
    };
    let keychain = keychain().map_err(wrong)?;
    let keychain = keychain.borrow();
    let key = keychain.key(&wanted);
    let key = key.ok_or_else(|| {
        wrong(format!(
            "the given key file is {}",
            keychain.current_fingerprint()
        ))
    })?;
    let frames = if head.starts_with(FILE_KEY_MAGIC) {
        FileKey::of(&key, prefix).frames()
    } else {
        Frames::new(&key, prefix)
    };
    Ok(Decryptor::boxed(from, frames))
}

fn is_encrypted(start: &[u8]) -> bool {
    start.starts_with(MAGIC) || start.starts_with(FILE_KEY_MAGIC)
}

impl<R: Read> Decryptor<R> {
    fn boxed<'a>(from: R, frames: Frames) -> Box<dyn Read + 'a>
    where
        R: 'a,
    {
        Box::new(Self {
            from,
            frames,
            plain: io::Cursor::default(),
            has_ended: false,
        })
    }

    fn read_frame(&mut self) -> io::Result<()> {
        let damaged = || {
            io::Error::new(
                io::ErrorKind::InvalidData,
                "the encrypted backup is damaged",
            )
        };
        let mut head = [0; 5];
        let cut_off = |error: io::Error| match error.kind() {
            io::ErrorKind::UnexpectedEof => io::Error::new(
                io::ErrorKind::InvalidData,
                "the encrypted backup was cut off",
            ),
            _ => error,
        };
        self.from.read_exact(&mut head).map_err(cut_off)?;
        let [flag, length @ ..] = head;
        let length = usize::try_from(u32::from_be_bytes(length))
            .ok()
            .filter(|length| *length <= FRAME_BYTES + TAG_BYTES);
        let mut sealed = vec![0; length.ok_or_else(damaged)?];
        self.from.read_exact(&mut sealed).map_err(cut_off)?;
        let nonce = self.frames.next_nonce();
        let plain = self.frames.cipher.decrypt(
            &nonce,
            Payload {
                msg: &sealed,
                aad: &[flag],
            },
        );
        (self.plain, self.has_ended) = (io::Cursor::new(plain.map_err(|_| damaged())?), flag == 1);
        Ok(())
    }
}

impl<R: Read> Read for Decryptor<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.plain.fill_buf()?.is_empty() && !self.has_ended {
            self.read_frame()?;
        }
        self.plain.read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8], root: u8) -> io::Result<Vec<u8>> {
        let mut plain = Vec::new();
        decrypted(bytes, || Ok(Keychain::new([root; 32])))?.read_to_end(&mut plain)?;
        Ok(plain)
    }

    #[test]
    fn only_the_whole_file_decrypts_and_only_with_its_key_file() {
        let (plain, mut file) = (vec![b'x'; 2 * FRAME_BYTES], Vec::new());
        let mut encryptor = Encryptor::new(&Keychain::new([1; 32]), &mut file).unwrap();
        encryptor.write_all(&plain).unwrap();
        encryptor.finish().unwrap();
        assert!(read(&file, 1).unwrap() == plain && read(&plain, 1).unwrap() == plain);
        assert!(!file.windows(8).any(|window| window == b"xxxxxxxx"));
        assert!(
            read(&file, 2)
                .unwrap_err()
                .to_string()
                .contains("encrypted with the key file")
        );
        let first_frame = MAGIC.len() + FINGERPRINT_DIGITS + PREFIX_BYTES;
        let mut cut = file[..first_frame + 5 + FRAME_BYTES + TAG_BYTES].to_vec();
        assert!(read(&cut, 1).is_err());
        cut[first_frame] = 1;
        assert!(read(&cut, 1).is_err(), "a frame cannot be made the last");
    }
}
