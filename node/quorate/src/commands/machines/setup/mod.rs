//! `quorate init` and `quorate join`: make this machine a node or an agent, write its settings, and run it.

mod join_agent;

use std::fs;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, FromArgMatches};
use quorate_operations::admin;
use quorate_pki::{JoinToken, MachineRole};
use quorate_resources::sites::NetworkConfiguration;
use quorate_server::{Config, FIRST_ACCESS_KEY, FIRST_TOKENS, ServerError};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{sleep, timeout};
use toml::Table;

pub(crate) use self::join_agent::join_as_agent;
use super::token::join_line;
use crate::commands::daemons::agent::{self, AgentArgs};
use crate::commands::daemons::server::{self, ServerArgs};
use crate::commands::nodes::doctor;
use crate::escape;
use crate::failure::{Exit, Failure};
use crate::logging::LogSettings;
use crate::render::print;
use crate::settings::{Given, Role, load};
use crate::unit::{self, Unit};

/// The timeout for creating the cluster. A single node elects itself in about a second.
const FOUNDING_TIMEOUT: Duration = Duration::from_secs(60);
const POLL: Duration = Duration::from_millis(100);

#[derive(Args, Debug)]
pub(crate) struct InitArgs {
    /// Encrypt the traffic between tasks on different machines with WireGuard. This is the default
    #[arg(long)]
    encrypt_network: bool,
    /// Send the traffic between tasks on different machines in clear text. Use it only on a trusted LAN
    #[arg(long, conflicts_with = "encrypt_network")]
    no_encrypt_network: bool,
    /// Address at which agents of other sites reach the peer port of a node, such as hq.example.com:443 (repeatable). Join tokens carry it
    #[arg(long = "public-address", value_name = "HOST:PORT")]
    public_addresses: Vec<String>,
    #[command(flatten)]
    pub(crate) server: ServerArgs,
}

#[derive(Args, Debug)]
pub(crate) struct JoinArgs {
    /// Join token from `quorate init` or `quorate token create`
    token: String,
    /// Settings for this machine: flags of `quorate server` with a node token, or flags of `quorate agent` with an agent token
    #[arg(
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "FLAGS"
    )]
    flags: Vec<String>,
}

/// `quorate join` with its flags parsed.
pub(crate) enum Joining {
    Node(JoinToken, Box<ServerArgs>),
    Agent(JoinToken, Box<AgentArgs>),
}

impl JoinArgs {
    /// Exits like any command if the flags are wrong.
    pub(crate) fn parse(self) -> Result<Joining, Failure> {
        let token: JoinToken = self
            .token
            .parse()
            .map_err(|error| Failure::new(Exit::Usage, "TOKEN").because(error))?;
        Ok(match token.role {
            MachineRole::Node => {
                Joining::Node(token, parse_flags("quorate join NODE-TOKEN", &self.flags))
            }
            MachineRole::Agent(_) => {
                Joining::Agent(token, parse_flags("quorate join AGENT-TOKEN", &self.flags))
            }
        })
    }
}

fn parse_flags<T: Args + FromArgMatches>(name: &'static str, flags: &[String]) -> T {
    let matches =
        T::augment_args(clap::Command::new(name).no_binary_name(true)).get_matches_from(flags);
    T::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

/// The settings of this machine, and where they are kept.
pub(crate) struct Setup<C> {
    config: C,
    log: LogSettings,
    /// The settings from flags and variables, to be written to the file.
    given: Table,
    file: Option<PathBuf>,
    /// Whether the process runs as a systemd unit with the package's settings file.
    is_packaged: bool,
    /// Whether the node follows changes of its machine's address, because the user gave no address.
    pub(crate) follows_address: bool,
}

impl<C: DeserializeOwned> Setup<C> {
    /// Loads the settings. With `--data-dir` or `--config` the systemd unit is not used, because it cannot access other paths.
    fn load(
        role: &Role,
        unit: &Unit,
        flags: &impl Serialize,
        file: Option<PathBuf>,
    ) -> Result<Self, Failure> {
        let mut given = Given::here(flags, file);
        let table = role.as_toml(&given);
        given.file = role.file(&given);
        let packaged = unit.packaged_file().filter(|packaged| {
            !table.contains_key("data-dir")
                && given.file.as_ref().is_none_or(|file| file == packaged)
        });
        let (is_packaged, file) = (packaged.is_some(), packaged.or(given.file.take()));
        let (config, log) = load(
            role,
            Given {
                file: file.clone(),
                ..given
            },
            |_: &C| Ok(()),
        )?;
        Ok(Self {
            config,
            log,
            given: table,
            file,
            is_packaged,
            follows_address: false,
        })
    }

    fn save(&mut self, unit: &Unit, data_dir: &Path) -> Result<PathBuf, Failure> {
        let file = self.file.clone().unwrap_or_else(|| unit.file_in(data_dir));
        unit::write_settings(&file, self.given.clone())?;
        Ok(file)
    }

    fn running(&self, unit: &Unit, file: &Path) -> String {
        if self.is_packaged {
            format!(
                "It runs as the systemd unit {}, with the settings in {}.",
                unit.name(),
                file.display()
            )
        } else {
            format!(
                "It runs in the foreground. To start it again: {}",
                unit.command_line(file)
            )
        }
    }
}

impl Setup<quorate_agent::Config> {
    /// Loads an agent's settings. The settings and attributes that an earlier `join` stored stay.
    fn of_agent(args: &AgentArgs) -> Result<Self, Failure> {
        let load = |file| Self::load(&agent::ROLE, &Unit::AGENT, args, file);
        let mut setup = load(args.config.clone())?;
        let stored = Unit::AGENT.file_in(&setup.config.data_dir);
        if setup.file.is_none() && stored.exists() {
            setup = load(Some(stored))?;
        }
        if let Some(attributes) = setup.given.get_mut("attributes") {
            *attributes = setup.config.attributes.clone().into();
        }
        Ok(setup)
    }
}

impl Setup<Config> {
    /// Loads a node's settings. Unlike with `quorate server`, the node listens on all addresses by default.
    fn of_node(args: &ServerArgs) -> Result<Self, Failure> {
        let mut setup = Self::load(&server::ROLE, &Unit::SERVER, args, args.config.clone())?;
        setup.follows_address = setup.config.advertise.is_none();
        let defaults = Config::default();
        for (key, address, default) in [
            ("api", &mut setup.config.api, defaults.api),
            ("peer", &mut setup.config.peer, defaults.peer),
        ] {
            if *address == default && !setup.given.contains_key(key) {
                address.set_ip([0, 0, 0, 0].into());
            }
        }
        Ok(setup)
    }

    /// The settings of a node that is about to be restored. `flags` override those of the file.
    pub(crate) fn of_restored(flags: &impl Serialize) -> Result<Self, Failure> {
        let setup = Self::load(&server::ROLE, &Unit::SERVER, flags, None)?;
        let invalid = |error| Failure::new(Exit::Config, "nothing was restored").because(error);
        setup.config.check().map_err(invalid)?;
        if setup.is_packaged && Unit::SERVER.is_active() {
            let failure = Failure::new(
                Exit::DataDir,
                "nothing was restored: a node runs on this machine",
            );
            return Err(failure.next(format!(
                "use another machine. Only if this node is no longer needed: systemctl stop {}, and move its data directory away",
                Unit::SERVER.name()
            )));
        }
        Ok(setup)
    }

    pub(crate) fn config(&self) -> &Config {
        &self.config
    }

    /// Returns how the node runs, or how it is started.
    pub(crate) fn install_restored(&mut self) -> Result<String, Failure> {
        let running = self.install()?;
        let file = self
            .file
            .clone()
            .unwrap_or_else(|| Unit::SERVER.file_in(&self.config.data_dir));
        Ok(match self.is_packaged {
            true => running,
            false => format!(
                "There is no systemd unit for it. To start it: {}",
                Unit::SERVER.command_line(&file)
            ),
        })
    }

    /// Takes the cluster's settings, except those that this node has set itself.
    fn inherit(&mut self, shared: serde_json::Map<String, Value>) {
        let own = Config::restored_settings(&self.config.settings_for_backups());
        for (key, value) in shared {
            if !own.contains_key(&key) && !self.given.contains_key(&key) {
                self.given
                    .extend(toml::Value::try_from(value).ok().map(|value| (key, value)));
            } else if own.get(&key) != Some(&value) {
                warn(&format!(
                    "this node has its own {key}, and the node that invited it has {value}"
                ));
            }
        }
    }

    /// Writes the settings, including detected values, and starts the unit. Returns a sentence that tells the user how the node runs.
    fn install(&mut self) -> Result<String, Failure> {
        let default_backups = match self.is_packaged {
            true => unit::packaged_backups(),
            false => self.config.data_dir.join("backups"),
        };
        let backups = self
            .config
            .backup_dir
            .get_or_insert(default_backups)
            .display()
            .to_string();
        if self.follows_address {
            self.given.remove("advertise");
            quorate_server::store_detected_address(&mut self.config)?;
        }
        let config = self.config.clone();
        let found = [
            ("backup-dir", backups),
            ("api", config.api.to_string()),
            ("peer", config.peer.to_string()),
            ("region", config.region.clone()),
            ("account", config.account.clone()),
        ];
        self.given.extend(
            found
                .into_iter()
                .chain(config.advertise.clone().map(|host| ("advertise", host)))
                .map(|(key, value)| (key.to_owned(), value.into())),
        );
        let file = self.save(&Unit::SERVER, &config.data_dir)?;
        if self.is_packaged {
            unit::give_to_node(&[&config.data_dir, &config.key_file()])?;
            unit::show_to_node(&file)?;
            Unit::SERVER.systemctl("enable")?;
            Unit::SERVER.systemctl("restart")?;
        }
        Ok(self.running(&Unit::SERVER, &file))
    }

    fn refused(&self, error: ServerError) -> Failure {
        let file = self
            .file
            .clone()
            .unwrap_or_else(|| Unit::SERVER.file_in(&self.config.data_dir));
        let ServerError::AlreadyInitialized {
            directory, node, ..
        } = &error
        else {
            return Failure::with_code(error.exit_code(), "no node was set up").because(error);
        };
        let start = if self.is_packaged {
            format!("systemctl enable --now {}", Unit::SERVER.name())
        } else {
            Unit::SERVER.command_line(&file)
        };
        let settings = fs::read_to_string(&file)
            .ok()
            .and_then(|it| it.parse::<Table>().ok());
        let restore = match self.is_packaged && settings.is_some_and(|it| !it.contains_key("peer"))
        {
            true => format!(
                "an earlier installation left this directory, and its settings are gone. To restore the settings, copy {} from another node, and remove that other machine's addresses from the copy. After that, ",
                file.display()
            ),
            false => String::new(),
        };
        Failure::new(
            Exit::Config,
            format!(
                "{} already belongs to node {node} of a cluster",
                directory.display()
            ),
        )
        .next(format!(
            "{restore}to run this machine as node {node} again, run `{start}`. To set up a new node instead, use an empty data directory"
        ))
    }
}

pub(crate) async fn init(args: InitArgs) -> Result<(), Failure> {
    let network = NetworkConfiguration {
        is_encrypted: args.encrypt_network || !args.no_encrypt_network,
        public_addresses: args.public_addresses,
        ..NetworkConfiguration::default()
    };
    network
        .check()
        .map_err(|why| Failure::new(Exit::Usage, format!("--public-address: {why}")))?;
    let mut setup = Setup::of_node(&args.server)?;
    confirm_beside_agent()?;
    quorate_server::prepare_founding(&mut setup.config, &network)
        .map_err(|error| setup.refused(error))?;
    if network.is_encrypted && !quorate_agent::has_wireguard().await {
        warn(
            "the task network is encrypted, and this machine has no WireGuard, which its agent would need\n  \
             fix: use Linux 5.6 or newer, or install wireguard-go. On a trusted LAN, opt out with `quorate init --no-encrypt-network`, \
             or now with: quorate network configure --no-encrypt",
        );
    }
    warn_about_firewall(&setup.config).await;
    let advertise = setup.config.advertise.clone();
    let running = setup.install()?;
    let announced = announce(
        Config {
            advertise,
            ..setup.config.clone()
        },
        running,
    );
    if setup.is_packaged {
        return announced.await;
    }
    let served = server::serve(setup.config, &setup.log);
    tokio::pin!(served);
    tokio::select! {
        ended = &mut served => return ended,
        announced = announced => announced?,
    }
    served.await
}

/// `init` on an agent's machine is usually meant to be `join`. It warns, and at a terminal it asks.
fn confirm_beside_agent() -> Result<(), Failure> {
    let file = Unit::AGENT.existing_file();
    let settings = agent::settings(Given::here(&serde_json::Map::new(), file));
    let nodes = settings
        .map(|(config, ..)| quorate_agent::first_nodes(&config))
        .unwrap_or_default();
    if nodes.is_empty() {
        return Ok(());
    }
    warn(&format!(
        "this machine is an agent of the cluster at {}, and init founds a separate one. To add a node to that cluster, run the line that \
         `quorate token create --role node` prints there",
        nodes.join(", ")
    ));
    let stdin = io::stdin();
    if !stdin.is_terminal() {
        return Ok(());
    }
    let mut answer = String::new();
    write!(io::stderr(), "Found a separate cluster? [y/N] ")?;
    stdin.read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(Failure::new(Exit::Failed, "no node was set up")),
    }
}

/// Warns about problems with Docker or the firewall that would later break this machine's tasks.
async fn warn_about_engine(config: &quorate_agent::Config) {
    if config.runtime == quorate_agent::RuntimeChoice::Process {
        return;
    }
    let Ok(engine) = quorate_agent::check_engine(config).await else {
        warn(
            "no usable Docker engine was found, so the agent waits for one and runs no tasks. Install and start Docker, or join with --runtime process to run tasks without containers",
        );
        return;
    };
    if !engine.has_live_restore {
        warn(&format!(
            "{}. To fix it, {}",
            doctor::NO_LIVE_RESTORE,
            doctor::LIVE_RESTORE_FIX
        ));
    }
    [engine.problem, engine.warning]
        .iter()
        .filter(|text| !text.is_empty())
        .for_each(|text| warn(text));
    let limits = engine
        .limits
        .iter()
        .map(|(what, fix)| ((*what).to_owned(), (*fix).to_owned()));
    for (what, fix) in limits.chain(Box::pin(doctor::probe_before_joining(config)).await) {
        warn(&format!("{what}\n  fix: {fix}"));
    }
}

async fn warn_about_firewall(config: &Config) {
    for (what, fix) in Box::pin(doctor::probe_node_ports(config)).await {
        warn(&format!("{what}\n  fix: {fix}"));
    }
}

fn warn(text: &str) {
    let _ = writeln!(io::stderr(), "quorate: warning: {}", escape::lines(text));
}

/// Where the backups are, and what to copy elsewhere.
fn backup_advice(config: &Config) -> String {
    let directory = config.backup_dir.clone().unwrap_or_default();
    format!(
        "Every node writes a backup to {} every {}, and keeps {}. Those backups have the state, but no images and no volumes.\n\
         To back up everything to another site, run: quorate backup offsite URL\n\
         Every restore needs the key file, {}. Copy it to a safe place away from these machines.\n",
        directory.display(),
        format_args!("{:#}", config.backup_every),
        config.backup_keep,
        config.key_file().display()
    )
}

/// Waits until the new node has made its first key and tokens, and prints how to go on.
async fn announce(config: Config, running: String) -> Result<(), Failure> {
    let (tokens_file, key_file) = (
        config.data_dir.join(FIRST_TOKENS),
        config.data_dir.join(FIRST_ACCESS_KEY),
    );
    let founded = async {
        loop {
            let tokens = fs::read(&tokens_file)
                .ok()
                .and_then(|bytes| serde_json::from_slice::<FirstTokens>(&bytes).ok());
            match tokens.filter(|_| key_file.exists() || !config.access_key.is_empty()) {
                Some(tokens) => return tokens,
                None => sleep(POLL).await,
            }
        }
    };
    let late = |_| {
        Failure::new(
            Exit::WaitTimedOut,
            "the node has not founded its cluster within a minute",
        )
        .next("look for the cause in the node's log")
    };
    let tokens = timeout(FOUNDING_TIMEOUT, founded).await.map_err(late)?;
    let access = match config.access_key.is_empty() {
        true => format!(
            "To call the cluster as its administrator, here or with a copy of the file:\n\n    . {}\n",
            key_file.display()
        ),
        false => format!(
            "Call https://{} with a key of the settings and AWS_CA_BUNDLE={}.\n",
            config.address(1).api,
            config.data_dir.join("ca.pem").display()
        ),
    };
    print(&format!(
        "This machine is node 1 of a new cluster.\n{running}\n\n{}\n{}\n{}\n{access}",
        join_line(&tokens.node),
        join_line(&tokens.agent),
        backup_advice(&config)
    ))?;
    Ok(fs::remove_file(tokens_file)?)
}

pub(crate) async fn join_as_node(token: JoinToken, args: ServerArgs) -> Result<(), Failure> {
    let mut setup = Setup::of_node(&args)?;
    let (id, shared) = quorate_server::join_cluster(&mut setup.config, &token)
        .await
        .map_err(|error| setup.refused(error))?;
    setup.inherit(shared);
    warn_about_firewall(&setup.config).await;
    let running = setup.install()?;
    let file = (setup.file.clone()).unwrap_or_else(|| Unit::SERVER.file_in(&setup.config.data_dir));
    (setup.config, _) = load(
        &server::ROLE,
        Given::here(&Value::Object(serde_json::Map::new()), Some(file)),
        |_: &Config| Ok(()),
    )?;
    print(&format!(
        "This machine is node {id}.\n{running}\n\n{}",
        backup_advice(&setup.config)
    ))?;
    if setup.is_packaged {
        Ok(())
    } else {
        Box::pin(server::serve(setup.config, &setup.log)).await
    }
}

/// The file in which the first node leaves its join tokens.
#[derive(serde::Deserialize)]
struct FirstTokens {
    node: admin::JoinToken,
    agent: admin::JoinToken,
}
