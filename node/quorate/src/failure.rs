//! How a command fails: an exit code, what went wrong with its causes, and what to do next.

use std::error::Error as StdError;
use std::fmt;

use quorate_client::{ClientError, ConfigError, WaitError};
use quorate_resources::reason::ErrorReason;

use crate::settings::SettingsError;

/// The exit codes; docs/reference/cli.md lists them, scripts rely on them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exit {
    Failed = 1,
    Usage = 2,
    NotFound = 3,
    WaitTimedOut = 4,
    NotAuthorised = 6,
    Unreachable = 7,
    Config = 64,
    DataDir = 73,
    PortTaken = 98,
    Interrupted = 130,
}

/// A command's error, with its exit code and an optional hint.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    what: String,
    source: Option<Box<dyn StdError + Send + Sync>>,
    next: Option<String>,
    pub(crate) denial: Option<Denial>,
}

/// The failures that a caller adds its own hint to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    /// The caller's policies do not allow the call.
    NotAllowed,
    /// The resource belongs to another cluster.
    OtherOwner,
}

impl Failure {
    pub(crate) fn new(exit: Exit, what: impl Into<String>) -> Self {
        Self::with_code(exit as u8, what)
    }

    /// Creates a failure with a numeric exit code, for errors of other crates that supply their own code.
    pub(crate) fn with_code(code: u8, what: impl Into<String>) -> Self {
        Self {
            code,
            what: what.into(),
            source: None,
            next: None,
            denial: None,
        }
    }

    /// Passes on the exit code of a command in a container, without a message.
    pub(crate) fn pass_on(code: i64) -> Result<(), Self> {
        match code {
            0 => Ok(()),
            _ => Err(Self::with_code(code.try_into().unwrap_or(u8::MAX), "")),
        }
    }

    /// The failure for a service that does not exist.
    pub(crate) fn no_service(service: &str, cluster: &str) -> Self {
        Self::new(
            Exit::NotFound,
            format!("there is no service {service} in the cluster {cluster}"),
        )
        .next("`quorate service ls` lists the services")
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.what.is_empty() && self.source.is_none()
    }

    pub(crate) fn because(mut self, source: impl Into<Box<dyn StdError + Send + Sync>>) -> Self {
        self.source = Some(source.into());
        self
    }

    /// Overrides the exit code, for commands that define their own codes.
    pub(crate) fn coded(mut self, code: u8) -> Self {
        self.code = code;
        self
    }

    pub(crate) fn denied(mut self, denial: Denial) -> Self {
        self.denial = Some(denial);
        self
    }

    /// Adds a hint, which is printed on its own line after `next:`.
    pub(crate) fn next(mut self, next: impl Into<String>) -> Self {
        self.next = Some(next.into());
        self
    }
}

/// `what: cause: cause`, and on a second line what to do next.
impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)?;
        let mut cause = self.source.as_deref().map(|source| source as &dyn StdError);
        let mut previous = self.what.clone();
        while let Some(error) = cause {
            let text = error.to_string();
            // Some libraries repeat their cause in their own text.
            if !previous.contains(&text) {
                write!(f, ": {text}")?;
            }
            previous = text;
            cause = error.source();
        }
        match &self.next {
            Some(next) => write!(f, "\n  next: {next}"),
            None => Ok(()),
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let (exit, next) = classify(&error);
        let what = error.to_string();
        let is_denied = error
            .code()
            .is_some_and(|code| code.starts_with("AccessDenied"));
        let mut failure = match error {
            ClientError::Exception { request_id, .. } if !request_id.is_empty() => {
                Self::new(exit, format!("{what} (request {request_id})"))
            }
            ClientError::Unreachable { source, .. } | ClientError::Interrupted { source, .. } => {
                Self::new(exit, what).because(source)
            }
            _ => Self::new(exit, what),
        };
        failure.denial = is_denied.then_some(Denial::NotAllowed);
        match next {
            Some(next) => failure.next(next),
            None => failure,
        }
    }
}

/// The code with which a node has said why it refuses a call.
pub(crate) fn reason_of(error: &ClientError) -> Option<ErrorReason> {
    match error {
        ClientError::Exception { fields, .. } => {
            ErrorReason::parse(fields.get(ErrorReason::MEMBER)?.as_str()?)
        }
        _ => None,
    }
}

/// What the user can do after a node failed a call. Returns `None` if the node's message already says what to do.
fn advice_after_server_error(reason: Option<ErrorReason>) -> Option<&'static str> {
    if reason == Some(ErrorReason::Leaderless) {
        None
    } else if reason == Some(ErrorReason::ShuttingDown) {
        Some(
            "if the command had no effect, run it again. It goes to another node if QUORATE_ENDPOINTS names one",
        )
    } else {
        Some(
            "`quorate node ls` shows which nodes answer; more than half of the voters must. If they are permanently lost, the log of a running node has the command that recovers the cluster",
        )
    }
}

/// The exit code for a failed call, and what the user can do about it.
fn classify(error: &ClientError) -> (Exit, Option<&'static str>) {
    match error {
        ClientError::Exception { status: 403, .. } => (
            Exit::NotAuthorised,
            Some(
                "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to a key of this cluster; for `quorate dev`: eval \"$(quorate env)\"",
            ),
        ),
        ClientError::Exception { code, .. } => match code.as_str() {
            "AccessDeniedException" => (Exit::NotAuthorised, None),
            "UnrecognizedClientException"
            | "InvalidSignatureException"
            | "MissingAuthenticationTokenException" => (
                Exit::NotAuthorised,
                Some(
                    "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY, AWS_REGION and the clock of this machine; `quorate key ls` shows an administrator whether a key is disabled or has expired; after `quorate login`, run that again",
                ),
            ),
            "ClusterNotFoundException" => (
                Exit::NotFound,
                Some("`quorate cluster ls` lists the clusters"),
            ),
            "ServiceNotFoundException" => (
                Exit::NotFound,
                Some("`quorate service ls` lists the services"),
            ),
            code if code.contains("NotFound")
                || matches!(
                    reason_of(error),
                    Some(ErrorReason::NotFound | ErrorReason::DefinitionNotFound)
                ) =>
            {
                (Exit::NotFound, None)
            }
            "ServerException" | "ServiceUnavailableException" => (
                Exit::Unreachable,
                advice_after_server_error(reason_of(error)),
            ),
            _ => (Exit::Failed, None),
        },
        ClientError::Unreachable { source, .. }
            if format!("{source:?}").contains("InvalidCertificate") =>
        {
            (
                Exit::Unreachable,
                Some(
                    "set AWS_CA_BUNDLE to the cluster's CA (ca.pem in a node's data directory), use a name or address that the certificate has (see --tls-name), and check this machine's clock",
                ),
            )
        }
        ClientError::Unreachable { .. } => (
            Exit::Unreachable,
            Some(
                "check that a node runs there and that the port is its API port (6570), not its peer port (6571). --endpoint-url or QUORATE_ENDPOINTS names the nodes; without them, the addresses are those of `quorate dev`",
            ),
        ),
        ClientError::Timeout { .. } | ClientError::Interrupted { .. } => (
            Exit::Unreachable,
            Some(
                "check that the port is an API port (6570), not a peer port (6571). `quorate node ls` shows which nodes answer; look at the state before repeating the call",
            ),
        ),
        ClientError::Malformed { .. } => (
            Exit::Failed,
            Some("check that the endpoint is the API address of a node, not its health address"),
        ),
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        Self::new(Exit::Config, error.to_string()).next(
            "see `quorate help` for the variables and flags that set the endpoint and the credentials",
        )
    }
}

impl From<SettingsError> for Failure {
    fn from(error: SettingsError) -> Self {
        Self::new(Exit::Config, "configuration").because(error)
    }
}

impl From<WaitError> for Failure {
    fn from(error: WaitError) -> Self {
        match error {
            WaitError::TimedOut { .. } => Self::new(Exit::WaitTimedOut, error.to_string())
                .next("`quorate task describe TASK` shows the reason"),
            WaitError::Impossible { .. } => Self::new(Exit::Failed, error.to_string()),
            WaitError::Call(error) => error.into(),
        }
    }
}

/// The usual cause of these I/O errors is a closed pipe, as in `quorate task ls | head`.
impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(Exit::Failed, "I/O error").because(error)
    }
}
