//! An agent's key, and the certificate that it gets for it before each session. `machine.json` in the data directory holds the key and the
//! fingerprints of the cluster's CA.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use futures::stream::{FuturesUnordered, StreamExt as _};
use parking_lot::Mutex;
use quorate_pki::{Credential, JoinToken, MachineRole, PrivateKey, Trust};
use quorate_proto::machine::machines_client::MachinesClient;
use quorate_proto::machine::{CertifyReply, CertifyRequest};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Code, Status};

use crate::config::{AgentError, Config};
use crate::connection::channel::{self, Connect, OPEN_LIMIT, Purpose, Wire};
use crate::connection::identity::{self, Duplicate, Identity};
use crate::network;

const FILE: &str = "machine.json";

/// How long `quorate join` tries nodes that do not answer.
const JOIN_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY: Duration = Duration::from_secs(1);

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Record {
    /// The seed of the private key, in hexadecimal.
    key: String,
    /// Absent until a node has certified the key.
    joined: Option<Joined>,
}

#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
struct Joined {
    token_id: String,
    /// The addresses in that token.
    nodes: Vec<String>,
    cluster: String,
    authorities: Vec<String>,
}

/// An agent that has joined with a token, or is about to.
pub(crate) struct Enrollment {
    path: PathBuf,
    key: PrivateKey,
    record: Mutex<Record>,
    token: Option<JoinToken>,
    request: CertifyRequest,
}

/// What a node has answered to `quorate join`.
#[derive(Debug)]
pub struct JoinOutcome {
    /// The site that the machine's token named. It overrides the attribute in the settings.
    pub site: Option<String>,
    /// Why the machine cannot take part in the cluster's encrypted task network.
    pub network_problem: Option<&'static str>,
}

/// Has a node certify this machine's key, so that an agent with these settings starts without a token.
///
/// # Errors
/// If the settings are invalid, no node answers, or the token is refused.
pub async fn join(config: &Config, token: &JoinToken) -> Result<JoinOutcome, AgentError> {
    crate::start::check(config)?;
    crate::connection::tcp::use_proxy(config);
    let configured = config
        .nodes
        .iter()
        .filter(|it| config.nodes != Config::default().nodes && !token.addresses.contains(it));
    let addresses = Vec::from_iter(configured.chain(&token.addresses));
    let named = config.cluster.rsplit('/').next().unwrap_or_default();
    if let MachineRole::Agent(cluster) = &token.role
        && config.cluster != Config::default().cluster
        && named != cluster
    {
        return Err(AgentError::Config(format!(
            "the token is for the cluster {cluster}, but the setting `cluster` or ECS_CLUSTER names {named}"
        )));
    }
    let directory = identity::DataDir::open(&config.data_dir)?;
    let mut identity = Identity::load(directory.identity())?;
    if let Some(duplicate) = identity.duplicate() {
        forget_original(directory.path(), duplicate).map_err(|source| AgentError::DataDir {
            doing: "remove the copied key from",
            path: directory.path().to_owned(),
            source,
        })?;
        identity.renew()?;
    }
    let enrollment = Enrollment::open(directory.path(), Some(token.clone()), &identity)?;
    let mut enrollment = enrollment.expect("there is a token");
    enrollment.request.is_join = true;
    let deadline = Instant::now() + JOIN_TIMEOUT;
    loop {
        let mut failures = Vec::new();
        let mut untrusted = 0;
        let enrollment = &enrollment;
        // The attempts overlap: a dead node must not delay the others, and a slow link needs the full timeout.
        let mut attempts = FuturesUnordered::from_iter(addresses.iter().zip(0..).map(
            |(address, place)| async move {
                sleep(RETRY * place).await;
                (
                    address,
                    timeout(OPEN_LIMIT, enrollment.certify(address, Purpose::Bulk)).await,
                )
            },
        ));
        while let Some((address, result)) = attempts.next().await {
            match result {
                Ok(Ok((reply, _))) => return Ok(join_outcome(config, reply).await),
                Ok(Err(status)) if status.code() == Code::PermissionDenied => {
                    return Err(AgentError::Refused(status.message().to_owned()));
                }
                Ok(Err(status)) => {
                    untrusted += usize::from(quorate_pki::is_untrusted(&status));
                    failures.push(format!("{address}: {}", status.message()));
                }
                Err(_) => failures.push(format!("{address}: no answer")),
            }
        }
        if Instant::now() >= deadline || untrusted == failures.len() {
            return Err(AgentError::Unreachable(failures.join("; ")));
        }
        sleep(RETRY).await;
    }
}

async fn join_outcome(config: &Config, reply: CertifyReply) -> JoinOutcome {
    let network_problem = if reply.encrypts_network {
        network::encryption_problem(config).await
    } else {
        None
    };
    JoinOutcome {
        site: Some(reply.site).filter(|site| !site.is_empty()),
        network_problem,
    }
}

/// Removes a clone's copied key, so that it joins with a new key. A clone on its original's machine also drops the copied network
/// table, so that it does not tear down the original's network.
fn forget_original(data_dir: &Path, duplicate: Duplicate) -> io::Result<()> {
    if duplicate == Duplicate::OnSameEngine {
        quorate_files::remove_dir(&data_dir.join(network::dataplane::DIRECTORY))?;
    }
    network::forget_key(data_dir)?;
    quorate_files::remove_file(&data_dir.join(FILE))
}

/// The peer addresses that an agent with these settings starts with; empty if it has neither `nodes` nor has joined.
#[must_use]
pub fn first_nodes(config: &Config) -> Vec<String> {
    if config.nodes != Config::default().nodes {
        return config.nodes.clone();
    }
    let record = fs::read(config.data_dir.join(FILE))
        .ok()
        .and_then(|bytes| serde_json::from_slice::<Record>(&bytes).ok());
    record
        .and_then(|record| record.joined)
        .map(|joined| {
            let learnt = Identity::peek(&config.data_dir).map(|it| it.nodes(&joined.nodes));
            learnt.filter(|it| !it.is_empty()).unwrap_or(joined.nodes)
        })
        .unwrap_or_default()
}

impl Connect {
    /// Connects over mutual TLS, as an agent that joins with `token` and keeps its key in `directory`.
    pub fn enrolled(
        directory: &Path,
        token: JoinToken,
        identity: &Identity,
    ) -> Result<Self, AgentError> {
        let enrollment = Enrollment::open(directory, Some(token), identity)?;
        Ok(Arc::new(enrollment.expect("there is a token")).connect(Purpose::Control))
    }
}

impl Enrollment {
    /// `None` for an agent that has no token and has never joined with one.
    pub(crate) fn open(
        data_dir: &Path,
        token: Option<JoinToken>,
        identity: &Identity,
    ) -> Result<Option<Self>, AgentError> {
        if token
            .as_ref()
            .is_some_and(|token| token.role == MachineRole::Node)
        {
            return Err(AgentError::Config("the token is for a node, not for an agent; make one with: quorate token create --role agent".to_owned()));
        }
        let path = data_dir.join(FILE);
        let failed = |doing, source| AgentError::DataDir {
            doing,
            path: path.clone(),
            source,
        };
        let record = match fs::read(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            bytes => Some(
                bytes
                    .and_then(|bytes| Ok(serde_json::from_slice::<Record>(&bytes)?))
                    .map_err(|error| failed("read", error))?,
            ),
        };
        if token.is_none() && record.as_ref().is_none_or(|record| record.joined.is_none()) {
            return Ok(None);
        }
        // The key is on disk before a token is used for it.
        let record = match record {
            Some(record) => record,
            None => save(
                &path,
                Record {
                    key: hex::encode(PrivateKey::random_seed()),
                    joined: None,
                },
            )
            .map_err(|error| failed("write", error))?,
        };
        let seed = hex::FromHex::from_hex(&record.key)
            .map_err(|error| failed("read", io::Error::other(error)))?;
        let request = CertifyRequest {
            token: token.as_ref().map(ToString::to_string).unwrap_or_default(),
            instance_id: identity.instance_id().to_owned(),
            registration_token: identity.registration_token().to_owned(),
            is_join: false,
        };
        Ok(Some(Self {
            path,
            key: PrivateKey::from_seed(&seed),
            record: Mutex::new(record),
            token,
            request,
        }))
    }

    /// Replaces the default `nodes` and `cluster` with those of the token.
    pub(crate) fn complete(&self, config: &mut Config) {
        let (known, defaults) = (self.known(), Config::default());
        if config.nodes == defaults.nodes {
            config.nodes = known.nodes;
        }
        if config.cluster == defaults.cluster {
            config.cluster = known.cluster;
        }
    }

    pub(crate) fn connect(self: &Arc<Self>, purpose: Purpose) -> Connect {
        let this = Arc::clone(self);
        let open = move |address: &str| {
            let (this, address) = (Arc::clone(&this), address.to_owned());
            async move { this.open_wire(&address, purpose).await }
        };
        Connect::new(open).with_timeout(OPEN_LIMIT)
    }

    /// The nodes, cluster and CAs to use: from the token if it is still unused, otherwise from the stored record.
    fn known(&self) -> Joined {
        match (self.record.lock().joined.clone(), &self.token) {
            (Some(joined), token)
                if token
                    .as_ref()
                    .is_none_or(|token| token.id == joined.token_id) =>
            {
                joined
            }
            (
                _,
                Some(JoinToken {
                    role: MachineRole::Agent(cluster),
                    id,
                    addresses,
                    authority,
                    ..
                }),
            ) => Joined {
                token_id: id.clone(),
                nodes: addresses.clone(),
                cluster: cluster.clone(),
                authorities: vec![authority.clone()],
            },
            _ => unreachable!(
                "`open` returns an enrollment only with an agent's token or an earlier join"
            ),
        }
    }

    async fn open_wire(&self, address: &str, purpose: Purpose) -> Result<Wire, Status> {
        let (reply, wire) = self.certify(address, purpose).await?;
        if reply.certifies_connection {
            return Ok(wire);
        }
        drop(wire);
        let credential =
            Credential::new(reply.chain.into_iter().map(Into::into).collect(), &self.key);
        channel::tls(
            address,
            Trust::Authorities(reply.authorities),
            credential,
            purpose,
        )
        .await
    }

    async fn certify(
        &self,
        address: &str,
        purpose: Purpose,
    ) -> Result<(CertifyReply, Wire), Status> {
        let known = self.known();
        let wire = channel::tls(
            address,
            Trust::Authorities(known.authorities.clone()),
            Credential::new(self.key.self_signed(), &self.key),
            purpose,
        )
        .await?;
        let reply = MachinesClient::new(wire.clone())
            .certify_agent(self.request.clone())
            .await?
            .into_inner();
        let joined = Some(Joined {
            cluster: reply.cluster.clone(),
            authorities: reply.authorities.clone(),
            ..known
        });
        let mut record = self.record.lock();
        if record.joined != joined {
            let saved = save(
                &self.path,
                Record {
                    key: record.key.clone(),
                    joined,
                },
            );
            *record = saved.map_err(|error| {
                Status::internal(format!(
                    "{} cannot be written: {error}",
                    self.path.display()
                ))
            })?;
        }
        Ok((reply, wire))
    }
}

fn save(path: &Path, record: Record) -> io::Result<Record> {
    quorate_files::write_private(path, &serde_json::to_vec(&record)?).map(|()| record)
}
