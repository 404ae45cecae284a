//! Throttles the encoding of the whole state. For a large state that is a second of uninterrupted CPU work, and the kernel lets such a thread keep
//! its core for milliseconds, which delays any write whose threads wake up on that core. So in a serving node the work is done in short slices.

use std::io::{self, Write};
use std::time::Duration;

/// The size of one slice of encoding: a fifth of a millisecond of work, less than a write takes.
const SLICE_BYTES: usize = 32 << 10;
/// The pause after each slice. The pauses add 13 ms per MiB.
const PAUSE: Duration = Duration::from_micros(400);

/// Determines whether encoding pauses between slices.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Throttle {
    pause: fn(Duration),
}

impl Throttle {
    /// Without pauses, for when nothing is being served.
    pub(crate) const FULL: Self = Self::pausing_with(|_| ());

    /// Leaves most of the CPU to other threads, if `rest` sleeps for the time that it is given.
    pub(crate) const fn pausing_with(pause: fn(Duration)) -> Self {
        Self { pause }
    }

    /// Wraps `out`, and limits writes to it to this rate.
    pub(crate) fn hold(self, out: impl Write) -> impl Write {
        ThrottledWriter {
            out,
            written: 0,
            between: move || (self.pause)(PAUSE),
        }
    }
}

struct ThrottledWriter<W, F> {
    out: W,
    /// The bytes written in the current slice.
    written: usize,
    between: F,
}

impl<W: Write, F: FnMut()> Write for ThrottledWriter<W, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.written >= SLICE_BYTES {
            (self.between)();
            self.written = 0;
        }
        let taken = self.out.write(bytes)?;
        self.written += taken;
        Ok(taken)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_arrives_with_a_rest_between_stretches_and_none_after_the_last() {
        for (length, expected) in [(SLICE_BYTES, 0), (SLICE_BYTES + 1, 1), (5 * SLICE_BYTES, 4)] {
            let body: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let mut rests = 0;
            let mut writer = ThrottledWriter {
                out: Vec::new(),
                written: 0,
                between: || rests += 1,
            };
            for row in body.chunks(512) {
                writer.write_all(row).unwrap();
            }
            assert!(writer.out == body, "{length}");
            assert_eq!(rests, expected, "{length}");
        }
    }
}
