//! Makes a form that is sent twice take effect once, as after a double click or a reload.
//!
//! Each form has a nonce. A repetition waits for the first submission, and is sent to the page where that ended. The calls of a
//! submission also derive their request ids from it, so that the cluster recognizes a repetition which reaches another node.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use quorate_console::{ApiCall, Params, Reply};
use sha2::{Digest as _, Sha256};

/// The number of recent submissions that a node remembers.
const REMEMBERED: usize = 1024;

/// Identifies a form with everything that was entered in it, including its session's CSRF token.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Submission([u8; 32]);

impl Submission {
    /// `None` for a preview, and for a form without a nonce.
    pub(super) fn of(uri: &http::Uri, form: &Params) -> Option<Self> {
        let is_submitted = !form.get("nonce").is_empty() && form.get("preview").is_empty();
        is_submitted.then(|| Self(Sha256::digest(format!("{uri} {form:?}")).into()))
    }

    pub(super) fn request_id(self, call: &ApiCall) -> String {
        let hash = Sha256::new_with_prefix(self.0).chain_update(format!(
            "{} {} {}",
            call.service, call.operation, call.input
        ));
        let bytes = hash
            .finalize()
            .first_chunk()
            .copied()
            .expect("SHA-256 has 32 bytes");
        uuid::Builder::from_custom_bytes(bytes)
            .into_uuid()
            .to_string()
    }
}

/// Where a submission has led, once it has succeeded. The lock is held while the submission runs.
type Outcome = Arc<tokio::sync::Mutex<Option<String>>>;

#[derive(Default)]
pub(super) struct Submissions(Mutex<VecDeque<(Submission, Outcome)>>);

impl Submissions {
    /// Awaits `respond`, unless the same submission has succeeded before.
    pub(super) async fn once(
        &self,
        submission: Option<Submission>,
        respond: BoxFuture<'_, Reply>,
    ) -> Reply {
        let Some(submission) = submission else {
            return respond.await;
        };
        let outcome = self.outcome_of(submission);
        let mut next_page = outcome.lock().await;
        if let Some(url) = next_page.clone() {
            return Reply::Redirect(url);
        }
        let reply = respond.await;
        if let Reply::Redirect(url) = &reply {
            *next_page = Some(url.clone());
        }
        reply
    }

    fn outcome_of(&self, submission: Submission) -> Outcome {
        let mut recent = self.0.lock();
        if let Some((_, outcome)) = recent.iter().find(|it| it.0 == submission) {
            return Arc::clone(outcome);
        }
        let outcome = Outcome::default();
        recent.truncate(REMEMBERED - 1);
        recent.push_front((submission, Arc::clone(&outcome)));
        outcome
    }
}
