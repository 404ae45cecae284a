//! The faults of the `application` experiment, in the order in which they run.
//!
//! Each function injects a fault, checks what an operator would see, and makes the repairs that an operator would make. It
//! returns the disruption that the fault is allowed to cause.

use std::collections::BTreeMap;
use std::io;

use super::ADDRESSES;
use super::load::Load;
use super::site::{BRIDGED, DATABASE, LOST_AFTER_S, SERVICES, Site, VOLUME, WEB};
use super::verdict::Unavoidable;

type Fault = fn(&mut Site, &Load) -> io::Result<Unavoidable>;

pub(super) const FAULTS: [(&str, Fault); 8] = [
    ("partition", partition),
    ("docker-restart", docker_restart),
    ("firewall-flush", firewall_flush),
    ("clone", clone),
    ("new-address", new_address),
    ("no-majority", reboot_without_majority),
    ("power-cut", power_cut),
    ("restore", restore),
];

fn status_shows(site: &Site, text: &str) -> io::Result<()> {
    site.until(&format!("status shows {text:?}"), || {
        Ok(site.quorate("status")?.contains(text))
    })
}

/// The database's machine is cut off for three times `lost-after`, and the operator tries to release its volume.
fn partition(site: &mut Site, load: &Load) -> io::Result<Unavoidable> {
    let cut = site.database()?;
    let others: Vec<&str> = ADDRESSES
        .into_iter()
        .filter(|address| *address != cut)
        .collect();
    // A stateless task is replaced, and moves back when its machine has returned.
    let mut restarts = BTreeMap::new();
    for family in [WEB, BRIDGED] {
        restarts.insert(family.to_owned(), 2 * site.running(cut, family)?.len());
    }
    (site.operator, load.record().avoided) = (others[0], Some(cut));
    site.machines.set_link(cut, false)?;
    site.wait_s(3 * LOST_AFTER_S)?;
    site.until(
        "the other machines run all tasks of the web service",
        || site.runs_exactly(&others, SERVICES[0]),
    )?;
    status_shows(site, DATABASE)?;
    if !site
        .quorate(&format!("volume release {VOLUME}"))
        .is_err_and(|refusal| refusal.to_string().contains("may still be writing"))
    {
        return Err(io::Error::other(
            "the release of a volume in use was not refused",
        ));
    }
    site.machines.set_link(cut, true)?;
    site.until("the tasks have moved back", || {
        // There is one task too many until the reconnected machine has stopped the tasks that were replaced.
        for service @ (family, _) in [SERVICES[0], SERVICES[2]] {
            if !(site.runs_exactly(&ADDRESSES, service)?
                && site.runs_exactly(&[cut], (family, 1))?)
            {
                return Ok(false);
            }
        }
        Ok(true)
    })?;
    load.record().avoided = None;
    Ok(Unavoidable {
        failed_pages: false,
        failed_writes: true,
        restarts,
    })
}

fn docker_restart(site: &mut Site, _: &Load) -> io::Result<Unavoidable> {
    for address in ADDRESSES {
        site.on(address, "systemctl restart docker")?;
    }
    site.wait_s(LOST_AFTER_S)?;
    Ok(Unavoidable::default())
}

/// Flushes all firewall rules of a machine, and then stops one of its tasks.
fn firewall_flush(site: &mut Site, _: &Load) -> io::Result<Unavoidable> {
    let flushed = site.database()?;
    let ended = site.running(flushed, BRIDGED)?;
    site.on(flushed, "nft flush ruleset")?;
    status_shows(site, "firewall chains are gone")?;
    for task in &ended {
        site.quorate(&format!("task stop {task}"))?;
    }
    let others: Vec<&str> = ADDRESSES
        .into_iter()
        .filter(|address| *address != flushed)
        .collect();
    site.until("the task is replaced on another machine", || {
        site.runs_exactly(&others, SERVICES[2])
    })?;
    site.on(flushed, "systemctl restart docker")?;
    site.until("the task has moved back", || {
        // The stopped task can outlast the restart of Docker.
        Ok(matches!(&site.running(flushed, BRIDGED)?[..], [task] if !ended.contains(task)))
    })?;
    Ok(Unavoidable {
        // A write looks the database's name up, which needs the agent's rules.
        failed_writes: true,
        restarts: [(BRIDGED.to_owned(), 2 * ended.len())].into(),
        ..Unavoidable::default()
    })
}

/// Boots a snapshot of the database's machine alongside the original, with the same node and agent identities.
fn clone(site: &mut Site, _: &Load) -> io::Result<Unavoidable> {
    const CLONE: &str = "10.0.0.9";
    let original = site.database()?;

    site.machines.switch("copy", &[original, CLONE])?;
    site.machines.switch("on", &[CLONE])?;
    status_shows(site, "Duplicate identity")?;
    for _ in 0..LOST_AFTER_S {
        for (family, _) in SERVICES {
            if !site.running(CLONE, family)?.is_empty() {
                return Err(io::Error::other(format!(
                    "the clone runs a task of {family}"
                )));
            }
        }
        site.wait_s(1)?;
    }
    site.machines.switch("off", &[CLONE])?;
    site.machines.switch("erase", &[CLONE])?;
    Ok(Unavoidable::default())
}

/// The database's machine gets another address while it runs, and later its old address back.
fn new_address(site: &mut Site, load: &Load) -> io::Result<Unavoidable> {
    let moved = site.database()?;
    site.operator = ADDRESSES
        .into_iter()
        .find(|it| *it != moved)
        .expect("there are three machines");
    load.record().avoided = Some(moved);
    for address in ["10.0.0.77", moved] {
        site.on(moved, &format!("ip address flush dev eth0; ip address add {address}/24 dev eth0; ip route add default via 10.0.0.254"))?;
        site.until(&format!("the node and the agent are at {address}"), || {
            Ok(site
                .quorate("node ls")?
                .contains(&format!("{address}:6571"))
                && site
                    .quorate("instance ls")?
                    .lines()
                    .any(|it| it.split_whitespace().nth(7) == Some(address)))
        })?;
        super::wait_for_recovery(site, load)?;
    }
    load.record().avoided = None;
    Ok(Unavoidable {
        failed_pages: true,
        failed_writes: true,
        ..Unavoidable::default()
    })
}

/// The database's machine reboots while the other nodes are stopped. The application must work again before they return, with the same tasks.
fn reboot_without_majority(site: &mut Site, load: &Load) -> io::Result<Unavoidable> {
    let rebooted = site.database()?;
    let others = || ADDRESSES.into_iter().filter(|it| *it != rebooted);
    for address in others() {
        site.on(address, "systemctl stop quorate-server")?;
    }
    site.machines.switch("off", &[rebooted])?;
    site.machines.switch("on", &[rebooted])?;
    load.record().streaks = [0; 2];
    site.until("the application is healthy without a leader", || {
        super::is_healthy(site, load)
    })?;
    for address in others() {
        site.on(address, "systemctl start quorate-server")?;
    }
    Ok(Unavoidable {
        failed_pages: true,
        failed_writes: true,
        ..Unavoidable::default()
    })
}

fn power_cut(site: &mut Site, _: &Load) -> io::Result<Unavoidable> {
    site.machines.switch("off", &ADDRESSES)?;
    site.machines.switch("on", &ADDRESSES)?;
    // The first machine that is back may get all stateless tasks, which then move.
    let most = |(family, count): (&str, usize)| (family.to_owned(), 2 * count - 1);
    Ok(Unavoidable {
        failed_pages: true,
        failed_writes: true,
        restarts: SERVICES.map(most).into(),
    })
}

/// All nodes lose their data and settings. One node is restored from a backup, and at first no agent can reach it.
fn restore(site: &mut Site, _: &Load) -> io::Result<Unavoidable> {
    let node = site.operator;
    site.quorate("backup save cluster.backup")?;
    site.on(node, "cp /var/lib/quorate/server/secret.key .")?;
    for address in ADDRESSES {
        site.on(address, "systemctl disable --now quorate-server; rm -r /var/lib/quorate/server /etc/quorate/node.toml; sh deploy/install server")?;
    }
    site.on(node, "nft 'add table inet test; add chain inet test in { type filter hook input priority 0; }; add rule inet test in tcp dport 6571 drop'")?;
    site.on(
        node,
        "quorate backup restore cluster.backup --key-file secret.key",
    )?;
    site.wait_s(3 * LOST_AFTER_S)?;
    status_shows(site, "fell silent together")?;
    site.on(node, "nft delete table inet test")?;
    Ok(Unavoidable::default())
}
