//! Records what an agent's heartbeat reports, and answers with the node's orders.

use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::FusedFuture as _;
use quorate_core::{Command, Millis, State};
use quorate_proto::agent::{FaultOrders, FaultReport, Heartbeat, MachineHealth, Removals};
use quorate_services::admin::record_network_check;
use quorate_services::fleet::hooks;

use super::{EndReason, Session, commit, item};
use crate::dispatch::{
    balancing, claims, host_paths, machine, neighbours, network, pulls, replicas,
};

impl Session {
    /// Records what the heartbeat reports, and answers it.
    pub(super) async fn handle_heartbeat(&mut self, heartbeat: Heartbeat) -> Result<(), EndReason> {
        let state = self.dispatcher.consensus.state();
        let (id, me) = (self.me.instance, (self.me.instance, self.me.session));
        self.me.round_trip_ms = heartbeat.round_trip_ms;
        self.record(claims::defence(&state, me, &heartbeat.challenges));
        self.record(machine::runtime_health(
            &state,
            me,
            &heartbeat.runtime_error,
        ));
        let (neighbours, report) = neighbours::exchange(&state, me, &heartbeat.silent_neighbours);
        self.record(report);
        let now = self.dispatcher.consensus.clock().wall();
        let health = machine_health(&state, &heartbeat, now);
        let health = health.as_ref();
        if let Some(check) = heartbeat.check {
            let problem = health.map(|it| it.problem.clone());
            self.record_check(&state, check, problem);
        }
        self.record(
            heartbeat
                .proxy
                .and_then(|status| balancing::report(&state, me, status)),
        );
        self.record(replicas::report(&state, me, &heartbeat.routed_tasks));
        let fault_orders = self.exchange_faults(&state, &heartbeat.fault_reports);
        let pull_orders = pulls::orders(&state, &self.dispatcher.arn_scope, id, now);
        self.record(pulls::report(me, &pull_orders, &heartbeat.pull_reports));
        let (wanted_paths, found) = host_paths::exchange(&state, id, &heartbeat.host_paths);
        self.record(found);
        let (hook, result) = hooks::exchange(&state, id, heartbeat.hook_report, now);
        self.record(result);
        let jobs = quorate_services::volumes::steps::exchange(
            &state,
            &self.dispatcher.keychain,
            id,
            &heartbeat.volume_step_reports,
            now,
        );
        self.record(jobs.command);
        self.record(health.and_then(|health| machine::machine_health(&state, me, health)));
        self.record(
            heartbeat
                .volumes
                .and_then(|report| machine::volumes(&state, me, &report)),
        );
        self.check_registration(&state)?;
        metrics::counter!("quorate_agent_heartbeats_total").increment(1);
        if self.reports.acknowledged < self.reports.committed {
            self.acknowledge().await?;
        }
        // A change of the public addresses wakes no session.
        self.send_nodes(&state).await?;
        let reply = self.slow_down();
        let removals = self.new_removals(&state);
        self.send(Heartbeat {
            sent_ms: heartbeat.sent_ms,
            cluster_time_ms: self.cluster_time_ms(),
            hook,
            volume_orders: machine::volume_orders(&state, id),
            volume_steps: jobs.steps,
            expects_volume_step: jobs.expects_step,
            fault_orders,
            neighbours,
            pull_orders,
            removals,
            wanted_paths,
            ..reply
        })
        .await
    }

    /// Records the agent's reports of faults. A node without a leader renews no lease, because it would not learn of a stop.
    fn exchange_faults(&mut self, state: &State, reports: &[FaultReport]) -> Option<FaultOrders> {
        let (orders, command) =
            quorate_services::fis::injections::exchange(state, self.me.instance, reports);
        self.record(command);
        let has_leader = self
            .dispatcher
            .consensus
            .leadership()
            .borrow()
            .leader
            .is_some();
        let is_idle = orders.is_empty() && reports.is_empty();
        (has_leader && !is_idle).then_some(FaultOrders { orders })
    }

    /// The list of removed instances, if the agent does not have it yet.
    fn new_removals(&mut self, state: &State) -> Option<Removals> {
        let known = &mut self.me.removals_proof;
        let removals =
            self.dispatcher
                .removals
                .newer_than(known, state, &self.dispatcher.keychain)?;
        known.clone_from(&removals.proof);
        Some(removals)
    }

    /// Ends the session if the agent has to register again.
    fn check_registration(&self, state: &State) -> Result<(), EndReason> {
        if network::must_leave(state, self.me.instance) {
            return Err(EndReason::Encrypted);
        }
        Ok(())
    }

    /// Records a network check, together with the machine's own `problem` and the probes that were not reached.
    fn record_check(
        &mut self,
        state: &State,
        mut check: quorate_proto::agent::NetworkCheck,
        problem: Option<String>,
    ) {
        check.problems.extend(problem.filter(|it| !it.is_empty()));
        check
            .problems
            .extend(machine::unreached_probes(state, &check));
        self.record(record_network_check(
            state,
            self.me.instance,
            check.round,
            check.peers_probed,
            &check.problems,
        ));
    }

    /// One command of a heartbeat is in flight at a time. A skipped report is repeated with the next heartbeat.
    fn record(&mut self, command: Option<Command>) {
        if let Some(command) = command.filter(|_| self.health_update.is_terminated()) {
            self.health_update = commit(Arc::clone(&self.dispatcher), vec![item(command)])
                .map(drop)
                .boxed()
                .fuse();
        }
    }
}

/// The machine's health as its agent reports it. Without another warning, it names the peers that lack a WireGuard handshake.
fn machine_health(state: &State, heartbeat: &Heartbeat, now: Millis) -> Option<MachineHealth> {
    let mut health = heartbeat.machine.clone()?;
    if health.warning.is_empty() {
        health.warning = network::handshake_warning(state, &heartbeat.peers_without_handshake, now)
            .unwrap_or_default();
    }
    Some(health)
}
