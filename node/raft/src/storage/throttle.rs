//! Throttles the encoding of the whole state. For a large state that is a second of uninterrupted CPU work, and the kernel lets such a thread keep
//! its core for milliseconds, which delays any write whose threads wake up on that core. So in a serving node the work is done in short slices.

use std::io::{self, Write};
use std::time::Duration;

/// The size of one slice of encoding: a fifth of a millisecond of work, less than a write takes.
const STRETCH_BYTES: usize = 32 << 10;
/// After each stretch. All of them add 13 ms to a MiB.
const REST: Duration = Duration::from_micros(400);

/// Whether others are to be considered.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pace {
    rest: fn(Duration),
}

impl Pace {
    /// Without pauses, for when nothing is being served.
    pub(crate) const FULL: Self = Self::resting_by(|_| ());

    /// Leaves most of the CPU to other threads, if `rest` sleeps for the time that it is given.
    pub(crate) const fn resting_by(rest: fn(Duration)) -> Self {
        Self { rest }
    }

    /// Wraps `out`, and limits writes to it to this rate.
    pub(crate) fn hold(self, out: impl Write) -> impl Write {
        Stretches {
            out,
            written: 0,
            between: move || (self.rest)(REST),
        }
    }
}

struct Stretches<W, F> {
    out: W,
    /// Of this stretch.
    written: usize,
    between: F,
}

impl<W: Write, F: FnMut()> Write for Stretches<W, F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.written >= STRETCH_BYTES {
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
        for (length, expected) in [
            (STRETCH_BYTES, 0),
            (STRETCH_BYTES + 1, 1),
            (5 * STRETCH_BYTES, 4),
        ] {
            let body: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
            let mut rests = 0;
            let mut stretches = Stretches {
                out: Vec::new(),
                written: 0,
                between: || rests += 1,
            };
            for row in body.chunks(512) {
                stretches.write_all(row).unwrap();
            }
            assert!(stretches.out == body, "{length}");
            assert_eq!(rests, expected, "{length}");
        }
    }
}
