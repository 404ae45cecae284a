//! Implements the product's `Files` trait on a simulated disk.

use std::fmt;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_server::files::{File, Files, Lock, Metadata, Open};

use super::content::{Content, Inode};
use super::names::Entry;
use super::{Disk, DiskState};
use crate::world::Incarnation;

/// One incarnation's access to a disk. All operations fail once that incarnation has ended.
#[derive(Clone)]
pub struct Mount {
    disk: Disk,
    incarnation: Incarnation,
}

impl Mount {
    pub(super) fn new(disk: Disk, incarnation: Incarnation) -> Self {
        Self { disk, incarnation }
    }

    /// Runs a read-only operation on the disk.
    fn inspect<T>(&self, inspect: impl FnOnce(&DiskState) -> io::Result<T>) -> io::Result<T> {
        let state = self.disk.state.lock();
        state.admit(&self.incarnation)?;
        inspect(&state)
    }

    /// Runs a mutating operation on the disk, unless an injected fault makes it fail.
    fn change<T>(&self, change: impl FnOnce(&mut DiskState) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.disk.state.lock();
        state.begin(&self.incarnation, &self.disk.trace)?;
        change(&mut state)
    }
}

impl fmt::Debug for Mount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Mount({})", self.incarnation)
    }
}

impl Files for Mount {
    fn create_dir_all(&self, dir: &Path) -> io::Result<()> {
        let mut missing: Vec<&Path> = dir
            .ancestors()
            .filter(|dir| dir.parent().is_some())
            .collect();
        missing.reverse();
        for dir in missing {
            match self.inspect(|state| Ok(state.names.get(dir)))? {
                Some(Entry::Directory) => {}
                Some(Entry::File(_)) => return Err(ErrorKind::NotADirectory.into()),
                None => self.change(|state| {
                    state.names.set(dir, Some(Entry::Directory));
                    Ok(())
                })?,
            }
        }
        Ok(())
    }

    fn open(&self, path: &Path, how: Open) -> io::Result<Box<dyn File>> {
        let found = self.inspect(|state| Ok(state.names.get(path)))?;
        let inode = match (found, how) {
            (Some(Entry::Directory), _) => return Err(ErrorKind::IsADirectory.into()),
            (None, Open::Read | Open::ReadWrite) => return Err(ErrorKind::NotFound.into()),
            (Some(Entry::File(inode)), Open::Read | Open::ReadWrite) => inode,
            (Some(Entry::File(inode)), Open::Create) => self.change(|state| {
                state.content_mut(inode)?.set_len(0);
                Ok(inode)
            })?,
            (None, Open::Create) => self.change(|state| state.create(path))?,
        };
        self.disk.state.lock().contents.hold(inode);
        Ok(Box::new(Handle {
            mount: self.clone(),
            inode,
        }))
    }

    fn read(&self, path: &Path) -> io::Result<Vec<u8>> {
        self.inspect(|state| Ok(state.file(path)?.bytes().to_vec()))
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<String>> {
        self.inspect(|state| match state.names.get(dir) {
            Some(Entry::Directory) => Ok(state.names.list(dir)),
            Some(Entry::File(_)) => Err(ErrorKind::NotADirectory.into()),
            None => Err(ErrorKind::NotFound.into()),
        })
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.inspect(|state| match state.names.get(path) {
            Some(Entry::Directory) => Ok(Metadata {
                len: 0,
                is_file: false,
            }),
            Some(Entry::File(_)) => Ok(Metadata {
                len: state.file(path)?.bytes().len() as u64,
                is_file: true,
            }),
            None => Err(ErrorKind::NotFound.into()),
        })
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.change(|state| {
            state.names.get(from).ok_or(ErrorKind::NotFound)?;
            state.names.rename(from, to);
            Ok(())
        })
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.change(|state| {
            state.file(path)?;
            state.names.set(path, None);
            Ok(())
        })
    }

    fn sync_dir(&self, dir: &Path) -> io::Result<()> {
        self.change(|state| {
            state.names.get(dir).ok_or(ErrorKind::NotFound)?;
            state.names.sync(dir);
            state.contents.drop_nameless(&state.names.named());
            state.take_sync_time();
            Ok(())
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn Lock>>> {
        let is_free = self.inspect(|state| Ok(!state.locks.iter().any(|held| held == path)))?;
        if !is_free {
            return Ok(None);
        }
        self.change(|state| {
            if state.names.get(path).is_none() {
                state.create(path)?;
            }
            state.locks.push(path.to_owned());
            Ok(())
        })?;
        Ok(Some(Box::new(Held {
            mount: self.clone(),
            path: path.to_owned(),
        })))
    }

    fn take_latency(&self) -> Duration {
        std::mem::take(&mut self.disk.state.lock().latency)
    }
}

impl DiskState {
    fn create(&mut self, path: &Path) -> io::Result<Inode> {
        let parent = path.parent().ok_or(ErrorKind::IsADirectory)?;
        if self.names.get(parent) != Some(Entry::Directory) {
            return Err(ErrorKind::NotFound.into());
        }
        if self.is_full {
            return Err(ErrorKind::StorageFull.into());
        }
        let inode = self.contents.create();
        self.names.set(path, Some(Entry::File(inode)));
        Ok(inode)
    }

    fn file(&self, path: &Path) -> io::Result<&Content> {
        match self.names.get(path) {
            Some(Entry::File(inode)) => self.content(inode),
            Some(Entry::Directory) => Err(ErrorKind::IsADirectory.into()),
            None => Err(ErrorKind::NotFound.into()),
        }
    }

    fn content(&self, inode: Inode) -> io::Result<&Content> {
        self.contents.get(inode).ok_or(ErrorKind::NotFound.into())
    }

    fn content_mut(&mut self, inode: Inode) -> io::Result<&mut Content> {
        self.contents
            .get_mut(inode)
            .ok_or(ErrorKind::NotFound.into())
    }
}

/// An open file.
#[derive(Debug)]
struct Handle {
    mount: Mount,
    inode: Inode,
}

impl File for Handle {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.mount.inspect(|state| {
            let bytes = state.content(self.inode)?.bytes();
            let from = place(offset).min(bytes.len());
            let count = buffer.len().min(bytes.len() - from);
            buffer[..count].copy_from_slice(&bytes[from..from + count]);
            Ok(count)
        })
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.mount.change(|state| {
            let is_full = state.is_full;
            let content = state.content_mut(self.inode)?;
            if is_full && place(offset) + bytes.len() > content.bytes().len() {
                return Err(ErrorKind::StorageFull.into());
            }
            content.write(place(offset), bytes);
            Ok(())
        })
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.mount.change(|state| {
            state.content_mut(self.inode)?.set_len(place(len));
            Ok(())
        })
    }

    fn len(&self) -> io::Result<u64> {
        self.mount
            .inspect(|state| Ok(state.content(self.inode)?.bytes().len() as u64))
    }

    fn sync_data(&self) -> io::Result<()> {
        let synced = self.mount.change(|state| {
            state.content_mut(self.inode)?.sync();
            state.take_sync_time();
            Ok(())
        });
        if synced.is_err() && !self.mount.incarnation.is_over() {
            let mut state = self.mount.disk.state.lock();
            if let Ok(content) = state.content_mut(self.inode) {
                content.forget_unsynced();
            }
        }
        synced
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let mut state = self.mount.disk.state.lock();
        // The handles of a dead incarnation are all released at the next mount instead.
        if state.admit(&self.mount.incarnation).is_ok() {
            state.contents.release(self.inode);
        }
    }
}

fn place(offset: u64) -> usize {
    usize::try_from(offset).expect("simulated files fit into memory")
}

/// A lock that is held.
#[derive(Debug)]
struct Held {
    mount: Mount,
    path: PathBuf,
}

impl Lock for Held {}

impl Drop for Held {
    fn drop(&mut self) {
        let mut state = self.mount.disk.state.lock();
        if state.admit(&self.mount.incarnation).is_ok() {
            state.locks.retain(|held| *held != self.path);
        }
    }
}
