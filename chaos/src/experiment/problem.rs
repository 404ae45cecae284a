//! Validation errors in an experiment file, with line numbers and spelling suggestions.

use std::fmt;

/// One validation error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The line number, counted from 1. It is 0 if the error concerns the entire file.
    pub line: u64,
    /// What is wrong, and what to write instead.
    pub what: String,
}

/// All validation errors of a file. There is always at least one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems {
    /// The file name, as the user gave it.
    pub file: String,
    /// The errors, ordered by line.
    pub all: Vec<Problem>,
}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, problem) in self.all.iter().enumerate() {
            let separator = if at == 0 { "" } else { "\n" };
            match problem.line {
                0 => write!(f, "{separator}{}: {}", self.file, problem.what)?,
                line => write!(f, "{separator}{}:{line}: {}", self.file, problem.what)?,
            }
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}

/// Suggests the known value that is most similar to `word`, or lists all known values if none is similar.
pub(super) fn suggestion<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> String {
    let known: Vec<&str> = known.into_iter().collect();
    let near = |each: &&&str| strsim::normalized_damerau_levenshtein(word, each) > 0.6;
    let likeness =
        |each: &&str| (strsim::normalized_damerau_levenshtein(word, each) * 1_000.0) as u64;
    match known.iter().filter(near).max_by_key(|each| likeness(each)) {
        Some(near) => format!("did you mean {near}?"),
        None => format!("choose from: {}", known.join(", ")),
    }
}
