//! `quorate join` with a token for an agent.

use quorate_pki::JoinToken;
use quorate_resources::sites::SITE_ATTRIBUTE;

use super::*;

/// Joins this machine as an agent. If an agent already runs here, it is restarted, and keeps its instance and its tasks.
pub(crate) async fn join_as_agent(token: JoinToken, args: AgentArgs) -> Result<(), Failure> {
    let mut setup = Setup::of_agent(&args)?;
    let given = Given::here(&args, setup.file.clone());
    let (config, ..) = agent::settings(given.clone())?;
    // The systemd unit does not inherit the variables of this shell. A proxy in the settings file has precedence, and stays.
    let in_use = [
        config.https_proxy.as_ref(),
        config.https_proxy.as_ref().and(config.no_proxy.as_ref()),
    ];
    for (key, value) in
        agent::proxy_settings(&given).filter(|(_, value)| in_use.contains(&Some(value)))
    {
        setup.given.entry(key).or_insert(value.into());
    }
    let was_running = setup.is_packaged && Unit::AGENT.is_active();
    if was_running {
        Unit::AGENT.systemctl("stop")?;
    }
    let joined = quorate_agent::join(&config, &token).await;
    if joined.is_err() && was_running {
        Unit::AGENT.systemctl("start")?;
    }
    let joined = joined.map_err(|error| {
        Failure::with_code(error.exit_code(), "this machine has not joined").because(error)
    })?;
    joined.network_problem.into_iter().for_each(warn);
    let site = site_of(joined.site.clone(), config.attributes.get(SITE_ATTRIBUTE));
    let mut attributes = config.attributes.clone();
    if joined.site.is_some() && attributes.remove(SITE_ATTRIBUTE).is_some() {
        setup
            .given
            .insert("attributes".to_owned(), attributes.into());
    }
    let is_from_file = config.nodes != quorate_agent::Config::default().nodes
        && !setup.given.contains_key("nodes");
    if is_from_file && !token.addresses.iter().any(|it| config.nodes.contains(it)) {
        warn(&format!(
            "the setting `nodes` had only {}, so the token's addresses were added to it",
            config.nodes.join(", ")
        ));
        setup.given.insert(
            "nodes".to_owned(),
            [token.addresses.as_slice(), &config.nodes].concat().into(),
        );
    }
    let file = setup.save(&Unit::AGENT, &config.data_dir)?;
    for (what, fix) in Box::pin(quorate_agent::leftovers(&config)).await {
        warn(&format!("{what}\n  fix: {fix}"));
    }
    Box::pin(warn_about_engine(&config)).await;
    if setup.is_packaged {
        Unit::AGENT.systemctl("enable")?;
        Unit::AGENT.systemctl("restart").inspect_err(|_| {
            warn("this machine has joined, but its agent did not start. systemd keeps trying to start it");
        })?;
    }
    print(&format!(
        "This machine has joined as an agent{}.\n{}\n",
        site.map(|it| format!(" at the site {it}"))
            .unwrap_or_default(),
        setup.running(&Unit::AGENT, &file)
    ))?;
    if setup.is_packaged {
        Ok(())
    } else {
        agent::serve(Given::here(&args, setup.file)).await
    }
}

/// The machine's site. Warns if the token's site overrides `own`, the site in the agent's attributes.
fn site_of(of_token: Option<String>, own: Option<&String>) -> Option<String> {
    if let Some((site, own)) = of_token.as_ref().zip(own).filter(|(site, own)| site != own) {
        warn(&format!(
            "the attribute {SITE_ATTRIBUTE}={own} is not applied, because a join token has put this machine at the site {site}. \
To change the site, join with a token from: quorate token create --site {own}"
        ));
    }
    of_token.or(own.cloned())
}
