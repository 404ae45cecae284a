//! Allocates subnets to instances, and reserves and releases the addresses of tasks.

use super::Applier;
use crate::command::NewTask;
use crate::network::{InstanceNetwork, NetworkOffer, PROBLEM_ATTRIBUTE, SUBNET_ATTRIBUTE};
use crate::state::{Instance, Task};

impl Applier<'_> {
    /// Assigns a subnet to a registering instance. The instance keeps its existing subnet, unless the settings changed and it runs no task.
    pub(super) fn join_network(&self, instance: &mut Instance, offer: Option<NetworkOffer>) {
        let Some(offer) = offer else {
            instance
                .network
                .iter_mut()
                .for_each(|network| network.is_enabled = false);
            return;
        };
        let is_busy = self.state.live_tasks_on(&instance.id).next().is_some();
        let own = instance.network.as_ref().map(|network| network.subnet);
        let is_settled = instance
            .network
            .as_ref()
            .is_some_and(|network| is_busy || network.offer.settings == offer.settings);
        if !is_settled {
            let taken = self
                .state
                .index
                .subnets
                .iter()
                .copied()
                .filter(|subnet| Some(*subnet) != own);
            if let Some(subnet) = offer.settings.free_subnet(taken) {
                instance.network = Some(Box::new(InstanceNetwork::new(offer, subnet)));
            }
        }
        let (name, value) = match &mut instance.network {
            Some(network) => {
                (network.is_enabled, network.offer.host) = (true, offer.host);
                network.offer.settings.vxlan_port = offer.settings.vxlan_port;
                (SUBNET_ATTRIBUTE, network.subnet.to_string())
            }
            None => (
                PROBLEM_ATTRIBUTE,
                format!(
                    "every subnet of task-network-range {} is taken",
                    offer.settings.range
                ),
            ),
        };
        std::sync::Arc::make_mut(&mut instance.attributes).insert(name.to_owned(), value);
    }
}

pub(super) fn is_address_free(instance: &Instance, new: &NewTask) -> bool {
    let address = new.network.as_ref().and_then(|network| network.address);
    address.is_none_or(|address| {
        instance
            .enabled_network()
            .is_some_and(|network| network.is_free(address))
    })
}

pub(super) fn reserve_address(instance: &mut Instance, new: &NewTask) {
    let address = new.network.as_ref().and_then(|network| network.address);
    if let (Some(network), Some(address)) = (&mut instance.network, address) {
        network.taken.insert(address);
        network.cursor = address;
    }
}

pub(super) fn release_address(instance: &mut Instance, task: &Task) {
    if let (Some(network), Some(address)) = (&mut instance.network, task.address()) {
        network.taken.remove(&address);
    }
}
