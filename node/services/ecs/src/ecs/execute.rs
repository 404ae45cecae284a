//! ExecuteCommand, and Quorate's own ExecuteCommandAsUser and ForwardPort. They only issue a token; the session begins when a client shows it on the data channel.

use bytes::Bytes;
use quorate_aws::exception::{Exception, Kind};
use quorate_aws::input::{Input, check_length};
use quorate_core::Millis;
use quorate_core::state::{Container, ContainerStatus, Task};
use quorate_operations::admin::ForwardPort;
use quorate_services_base::context::{Context, json_body};
use quorate_services_base::json::member;
use quorate_services_base::keychain::Keychain;
use quorate_services_base::request::derived_id;
use serde::{Deserialize, Serialize};

use super::{clusters, tasks};

/// The path of the data channel. The session id is appended, and the listener prepends the address that the client called.
pub const DATA_CHANNEL_PATH: &str = "/v1/data-channel/";
/// The attribute of an agent that can open sessions.
const CAPABILITY: &str = "ecs.capability.execute-command";
/// The attribute of an agent that can run a command as a given user.
const USER_CAPABILITY: &str = "quorate.capability.exec-user";
const USER_CHARS_MAX: usize = 255;
const TOKEN_NAME: &str = "exec session";
const TOKEN_MS: u64 = 60_000;
const COMMAND_CHARS_MAX: usize = 16 << 10;

/// What a token allows.
#[derive(Debug, Serialize, Deserialize)]
pub struct Grant {
    /// An agent opens each session only once.
    pub session_id: String,
    /// Where the task runs.
    pub instance_id: String,
    /// The task.
    pub task_id: String,
    /// The container's name.
    pub container: String,
    /// The command to run. Empty when forwarding a port.
    pub command: Vec<String>,
    /// The user who runs the command, if not the default user.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The port to forward. 0 when running a command.
    pub port: u16,
    /// Always empty. A node of 0.3.0 rejects a token without this member, and may serve the session during an upgrade.
    #[serde(default)]
    pub notice: String,
    /// The session ends when these credentials are revoked.
    #[serde(default)]
    pub credential: quorate_services_base::access::Credential,
    expires_at: Millis,
}

impl Grant {
    /// Decrypts a token. Returns `None` if the token is forged or has expired.
    #[must_use]
    pub fn open(keychain: &Keychain, token: &str, now: Millis) -> Option<Self> {
        keychain
            .open_token::<Self>(TOKEN_NAME, token)
            .filter(|grant| now < grant.expires_at)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Request {
    cluster: Option<String>,
    task: String,
    container: Option<String>,
    command: String,
    interactive: bool,
}

pub fn execute_command(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    execute(cx, &input.read()?, None)
}

/// ExecuteCommand with the additional member `user`.
pub fn execute_command_as_user(cx: &Context<'_>, mut input: Input) -> Result<Bytes, Exception> {
    let user = input.take("user").unwrap_or_default();
    let user = user.as_str().filter(|it| is_user(it)).ok_or_else(|| {
        Exception::invalid_parameter(format!("user must be a name or a UID, optionally followed by :GROUP, with at most {USER_CHARS_MAX} characters."))
    })?;
    execute(cx, &input.read()?, Some(user))
}

fn is_user(text: &str) -> bool {
    let is_name = |part: &str| {
        !part.is_empty()
            && !part.starts_with('-')
            && part
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"_-.@$".contains(&it))
    };
    text.len() <= USER_CHARS_MAX && text.splitn(2, ':').all(is_name)
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Executed<'a> {
    cluster_arn: String,
    task_arn: String,
    container_arn: String,
    container_name: &'a str,
    interactive: bool,
    session: Session,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Forwarded {
    session: Session,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Session {
    #[serde(rename = "sessionId")]
    id: String,
    stream_url: String,
    token_value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ClusterConfiguration {
    execute_command_configuration: Recording,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Recording {
    logging: String,
    kms_key_id: String,
}

fn execute(cx: &Context<'_>, request: &Request, user: Option<&str>) -> Result<Bytes, Exception> {
    let (task, container) = target(
        cx,
        request.cluster.as_deref(),
        &request.task,
        request.container.as_deref(),
        0,
    )?;
    if !request.interactive {
        return Err(Exception::invalid_parameter(
            "Interactive is the only mode supported currently.",
        ));
    }
    check_length("command", &request.command, COMMAND_CHARS_MAX)?;
    let command = shlex::split(&request.command)
        .filter(|words| !words.is_empty() && !request.command.contains('\0'));
    let command = command.ok_or_else(|| {
        Exception::invalid_parameter(
            "The command is empty, or has an unclosed quote or a NUL character.",
        )
    })?;
    Ok(json_body(&Executed {
        cluster_arn: cx.arn_scope.cluster(&task.cluster),
        task_arn: cx.arn_scope.task(&task.cluster, task.id),
        container_arn: cx.arn_scope.container(&task.cluster, task.id, container.id),
        container_name: &container.name,
        interactive: true,
        session: session(cx, task, container, command, user, 0)?,
    }))
}

/// A token for one TCP connection.
pub fn forward_port(cx: &Context<'_>, input: Input) -> Result<Bytes, Exception> {
    let request: ForwardPort = input.read()?;
    if request.port == 0 {
        return Err(Exception::invalid_parameter(
            "port must be between 1 and 65535.",
        ));
    }
    let (task, container) = target(
        cx,
        request.cluster.as_deref(),
        &request.task,
        request.container.as_deref(),
        request.port,
    )?;
    Ok(json_body(&Forwarded {
        session: session(cx, task, container, Vec::new(), None, request.port)?,
    }))
}

/// The default container for a request that names none: the task's only container, or the container that maps the port.
pub fn implied_container(task: &Task, port: u16) -> Option<&Container> {
    match &task.containers[..] {
        [only] => Some(only),
        all => all.iter().find(|one| {
            one.bindings
                .iter()
                .any(|binding| binding.container_port == port)
        }),
    }
}

fn target<'a>(
    cx: &Context<'a>,
    cluster: Option<&str>,
    task: &str,
    container: Option<&str>,
    port: u16,
) -> Result<(&'a Task, &'a Container), Exception> {
    let cluster = clusters::existing(cx, cluster)?;
    let task = tasks::find(cx, cluster, task)?
        .and_then(|id| cx.state.task(&id))
        .ok_or_else(Exception::task_not_found)?;
    let container = match container {
        Some(name) => task
            .containers
            .iter()
            .find(|one| one.name == name)
            .ok_or_else(|| format!("The task has no container {name:?}.")),
        None => implied_container(task, port).ok_or_else(|| {
            "For tasks containing multiple containers, you must specify a container name."
                .to_owned()
        }),
    };
    let container = container.map_err(Exception::invalid_parameter)?;
    if !task.enable_execute_command {
        return Err(Exception::invalid_parameter(
            "The execute command failed because execute command was not enabled when the task was run or the execute command agent isn't running. Wait and try again or run a new task with execute command enabled and try again.",
        ));
    }
    Ok((task, container))
}

fn session(
    cx: &Context<'_>,
    task: &Task,
    container: &Container,
    command: Vec<String>,
    user: Option<&str>,
    port: u16,
) -> Result<Session, Exception> {
    check_configuration(cx, task)?;
    let instance = cx.state.instance(&task.instance);
    let obstacle = [
        (
            container.status != ContainerStatus::Running || !task.holds_resources(),
            "the container is not running",
        ),
        (
            !instance.is_some_and(|one| one.connected),
            "the agent of the task's instance is not connected",
        ),
        (
            instance.is_some_and(|one| one.attribute(CAPABILITY).is_none()),
            "the agent of the task's instance is too old; upgrade it",
        ),
    ];
    if let Some((_, why)) = obstacle.iter().find(|(applies, _)| *applies) {
        return Err(Exception::new(
            Kind::TargetNotConnected,
            format!("The execute command failed: {why}."),
        ));
    }
    if user.is_some() && instance.is_none_or(|one| one.attribute(USER_CAPABILITY).is_none()) {
        return Err(Exception::new(
            Kind::UnsupportedFeature,
            format!(
                "The agent of container instance {} cannot run a command as another user, because it is too old or uses the process runtime. Omit the user, or run the task on a current agent with Docker.",
                task.instance
            ),
        ));
    }
    let grant = Grant {
        session_id: derived_id("ecs-execute-command", cx.request),
        instance_id: task.instance.to_string(),
        task_id: task.id.to_string(),
        container: container.name.clone(),
        command,
        user: user.map(str::to_owned),
        port,
        notice: String::new(),
        credential: quorate_services_base::access::Credential::of(
            cx.state,
            &cx.caller.arn,
            &cx.caller.access_key_id,
            &cx.caller.context,
        ),
        expires_at: cx.now.plus_ms(TOKEN_MS),
    };
    let token = cx.keychain.seal_token(TOKEN_NAME, &grant);
    Ok(Session {
        stream_url: format!("{DATA_CHANNEL_PATH}{}", grant.session_id),
        id: grant.session_id,
        token_value: token,
    })
}

/// Refuses a session that the cluster wants recorded or encrypted with KMS. Quorate does neither.
fn check_configuration(cx: &Context<'_>, task: &Task) -> Result<(), Exception> {
    let document = cx
        .state
        .cluster(&task.cluster)
        .map(|cluster| cluster.document.object())
        .unwrap_or_default();
    let configuration: ClusterConfiguration = member(&document, "configuration")?;
    let recording = configuration.execute_command_configuration;
    if recording.logging == "OVERRIDE" || !recording.kms_key_id.is_empty() {
        return Err(Exception::new(
            Kind::UnsupportedFeature,
            format!(
                "The cluster's executeCommandConfiguration has logging=OVERRIDE or a kmsKeyId, but Quorate neither records sessions nor encrypts \
                 them with KMS. To allow sessions, which use TLS and whose commands are in the audit log, run: \
                 aws ecs update-cluster --cluster {} --configuration 'executeCommandConfiguration={{logging=NONE}}'. \
                 In Terraform, set logging = \"NONE\" in execute_command_configuration.",
                task.cluster
            ),
        ));
    }
    Ok(())
}
