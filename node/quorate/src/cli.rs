//! The command line: every command with its help text. The arguments of each command are in `commands`.

use clap::{Parser, Subcommand};
use quorate_proto::build_info;

use crate::commands::ClientArgs;
use crate::commands::daemons::{agent, server};
use crate::commands::identity::{env, key, security};
use crate::commands::inspect::{diff, events, plan, why};
use crate::commands::machines::{cluster, instance, network, setup, token};
use crate::commands::nodes::{backup, node, recover, upgrade};
use crate::commands::workloads::{deploy, secret, service, task, volume};
use crate::{access, commands, help, sample_app};

/// A highly available control plane with the Amazon ECS API, for your own machines.
#[derive(Debug, Parser)]
#[command(name = "quorate", version = &*build_info::version().leak(), arg_required_else_help = true, after_help = help::EXAMPLES)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a development cluster with a sample application on this machine
    Dev(commands::start::dev::DevArgs),
    /// Print the variables that point AWS tools at `quorate dev`: eval "$(quorate env)"
    Env(env::EnvArgs),
    /// Create a new cluster, with this machine as its first node. Prints the commands with which other machines join. The cluster
    /// gets its own certificate authority, and the node listens on all addresses by default
    Init(Box<setup::InitArgs>),
    /// Join this machine to a cluster as a node or an agent. The token determines the cluster and the role
    Join(setup::JoinArgs),
    /// Take this machine out of its cluster, and erase its keys and its state. Asks before it deletes a volume
    Leave {
        #[command(flatten)]
        args: commands::machines::leave::LeaveArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Create, list and revoke the tokens with which machines join
    Token {
        #[command(subcommand)]
        command: token::TokenCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Search the audit logs of all nodes
    Audit {
        #[command(flatten)]
        args: commands::identity::audit::AuditArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Send alerts by webhook or e-mail when something needs attention
    Alerts {
        #[command(subcommand)]
        command: commands::inspect::alerts::AlertsCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Check whether a Terraform stack or a task definition works on Quorate. Exits with 1 if anything would fail
    Check(commands::workloads::check::CheckArgs),
    /// List and change the limits on what can be stored
    Quota {
        #[command(subcommand)]
        command: commands::nodes::quota::QuotaCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show or rotate the cluster's certificate authority
    Ca {
        #[command(subcommand)]
        command: security::CaCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Rotate the key file, which encrypts secrets and access keys
    KeyFile {
        #[command(subcommand)]
        command: security::KeyFileCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Require HTTPS for the API and join tokens for agents. Without --confirm, only shows who would be locked out
    Secure {
        #[command(flatten)]
        args: security::SecureArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show current problems, and list the nodes and ECS clusters
    Status {
        /// Exit with 1 if anything needs attention
        #[arg(long)]
        check: bool,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Print a link that signs in to the web console with this access key. It works once, within 15 minutes
    Console {
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Run, list, describe and stop tasks
    Task {
        #[command(subcommand)]
        command: task::TaskCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Create, change, list, describe and delete services
    Service {
        #[command(subcommand)]
        command: service::ServiceCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Start tasks at set times, and show the runs of schedules and rules
    Schedule {
        #[command(subcommand)]
        command: commands::workloads::schedule::ScheduleCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Deploy an image or a task definition to a service, and wait for the result
    Deploy {
        #[command(flatten)]
        args: deploy::DeployArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Run an image, or a directory with a Dockerfile, and print its URL. Run it again to deploy a change
    Launch {
        #[command(flatten)]
        args: commands::start::launch::LaunchArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    #[command(flatten)]
    Compose(commands::compose::ComposeCommand),
    /// Show the output of a Compose project, a service or a task
    Logs {
        #[command(flatten)]
        args: commands::inspect::logs::LogsArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Run a command in a container, and exit with its code
    Exec {
        #[command(flatten)]
        args: commands::inspect::exec::ExecArgs,
        #[command(flatten)]
        access: access::Access,
    },
    /// Forward local ports to a container
    PortForward {
        #[command(flatten)]
        args: commands::inspect::port_forward::PortForwardArgs,
        #[command(flatten)]
        access: access::Access,
    },
    /// Show the CPU, memory and network use of services, tasks and instances
    Top {
        #[command(flatten)]
        args: commands::inspect::top::TopArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List, create and delete clusters
    Cluster {
        #[command(subcommand)]
        command: cluster::ClusterCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List, drain, patch and remove container instances (the machines that run tasks)
    Instance {
        #[command(subcommand)]
        command: instance::InstanceCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List the machines of each capacity provider that uses managed scaling
    Capacity {
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Explain where a task was placed, or where a service's next task would go
    Why {
        #[command(flatten)]
        args: why::WhyArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Preview a change without applying it. Shows which tasks would start and stop, and which would not fit
    #[command(after_help = plan::EXIT_CODES)]
    Plan {
        #[command(subcommand)]
        command: plan::PlanCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Test whether a service survives faults; list and stop experiments
    Chaos {
        #[command(subcommand)]
        command: commands::inspect::chaos::ChaosCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show or follow the events of tasks, instances, services and deployments
    Events {
        #[command(flatten)]
        args: events::EventsArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Show what changed between two points in time, and who changed it
    Diff {
        #[command(flatten)]
        args: diff::DiffArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Create, list, disable and delete access keys for the API
    Key {
        #[command(subcommand)]
        command: key::KeyCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Push, list and delete images in the cluster's registry
    Image {
        #[command(subcommand)]
        command: commands::workloads::image::ImageCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Sign Docker in to the registry; show and configure the registry
    Registry {
        #[command(subcommand)]
        command: commands::machines::registry::RegistryCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List OpenID Connect providers, and configure single sign-on and the cluster's own issuer
    Oidc {
        #[command(subcommand)]
        command: commands::identity::oidc::OidcCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Sign in through the cluster's identity provider, in a browser
    Login {
        #[command(flatten)]
        args: commands::identity::login::LoginArgs,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Delete the credentials that `quorate login` saved
    Logout(access::Access),
    /// Set, list and delete secrets (Secrets Manager)
    Secret {
        #[command(subcommand)]
        command: secret::SecretCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List, back up, restore and move sticky volumes. A sticky volume keeps its data on one machine, and its tasks run on that machine
    Volume {
        #[command(subcommand)]
        command: volume::VolumeCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Check the task network, and list the addresses of tasks
    Network {
        #[command(subcommand)]
        command: network::NetworkCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// List, describe and configure load balancers
    Lb {
        #[command(subcommand)]
        command: commands::workloads::lb::LbCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Back up the cluster off-site or to a file, and restore it
    Backup {
        #[command(subcommand)]
        command: backup::BackupCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Recover from one surviving node after a majority is permanently lost. Without --confirm, only reports what would be kept and lost
    Recover(recover::RecoverArgs),
    /// List, add, replace and remove control plane nodes, or change the leader
    Node {
        #[command(subcommand)]
        command: node::NodeCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Plan an upgrade of Quorate on the nodes and agents
    Upgrade {
        #[command(subcommand)]
        command: upgrade::UpgradeCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Check this machine for problems, and show how to fix them. Exits with 1 if a check fails
    Doctor(commands::nodes::doctor::DoctorArgs),
    /// Collect diagnostics for a bug report
    Debug {
        #[command(subcommand)]
        command: commands::nodes::debug::DebugCommand,
        #[command(flatten)]
        client_args: ClientArgs,
    },
    /// Print the completion script for a shell
    Completion {
        /// The shell to print the script for
        shell: clap_complete::Shell,
    },
    /// Write the man pages into a directory
    #[command(hide = true)]
    Manual { directory: std::path::PathBuf },
    /// Run one node of the control plane
    Server(Box<server::ServerArgs>),
    /// Run an agent, which runs tasks on this machine
    Agent(Box<agent::AgentArgs>),
    /// Serve DNS and load balancers from the endpoint table in a directory. Agents start it
    #[command(name = quorate_agent::DATAPLANE_COMMAND, hide = true)]
    Dataplane {
        directory: std::path::PathBuf,
        #[arg(default_value = "1")]
        threads: std::num::NonZeroUsize,
    },
    /// Run a sample HTTP server that reports which task answered
    SampleApp(sample_app::SampleAppArgs),
}
