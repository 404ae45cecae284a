//! Tracks which commands, rejections and placement refusals the scripts cover.

use std::collections::BTreeSet;

use quorate_core::command::{AccessKeyRejection, NodeRejection, TaskSetRejection};
use quorate_core::placement::Refusal;
use quorate_core::{Command, Outcome, Rejection};

/// Defines a list of an enum's variant names, and a function that names a value's variant. Omitting a variant is a compile error.
macro_rules! variants {
    ($type:ident, $all:ident, $name:ident: $($variant:ident),+ $(,)?) => {
        const $all: &[&str] = &[$(concat!(stringify!($type), "::", stringify!($variant))),+];

        fn $name(value: &$type) -> &'static str {
            match value {
                $($type::$variant { .. } => concat!(stringify!($type), "::", stringify!($variant)),)+
            }
        }
    };
}

variants!(Command, COMMANDS, command: CreateCluster, DeleteCluster, RegisterDefinition, DeregisterDefinition, StartTasks,
    StopTask, RegisterInstance, Disconnect, DeregisterInstance, PutAttributes, DeleteAttributes, SetDraining, LoseInstance,
    Observe, ExpireStops, Forget, RecordNode, RaiseVersion, CreateService, UpdateService, DeleteService, StopDeployment, ContinueDeployment,
    StepService, UpdateCluster, DeleteDefinitions, PurgeDefinitions, Tag, Untag, PutSetting, ProtectTasks, CreateTaskSet, UpdateTaskSet, DeleteTaskSet, MakePrimary, CreateProvider, UpdateProvider, DeleteProvider,
    PutClusterCapacity, QueueTasks, PlaceTasks, CreateAccessKey, UpdateAccessKey, DeleteAccessKey, ChangeNode,
    Transact, SetRuntimeHealth, EvictTasks, PinImage, ReleaseVolume, AssignProxy, ReportProxy, ReleaseTasks, Atomic, Composite, EmitFleetEvent, EmitServiceEvent,
    ExpectUnusedImages, MarkTasksLost, SetMachineHealth, ReportVolumes, ChangeVolume, DistrustVolumes, ClaimInstance, DefendInstance, ReportPull, ReportRoutes,
    SuspectTasks, ReportNeighbours);
variants!(Rejection, REJECTIONS, rejection: ClusterNotFound, ClusterInactive, ClusterHasInstances, ClusterHasTasks,
    DefinitionNotFound, DefinitionInactive, TokenConflict, NoLongerFits, TaskNotFound, InstanceNotFound, InstanceHasAgent, InstanceInactive,
    InstanceHasTasks, TooManyAttributes, InstanceElsewhere, StaleSession, NodeHasOtherStore, Outdated, ClusterHasServices,
    ServiceNotFound, ServiceNotActive, ServiceExists, ServiceDraining, ServiceScaled, ServiceMoved, DeploymentNotFound,
    NotPaused, DeploymentEnded, ProviderExists, ProviderNotFound, GroupTaken, ProviderAttached, ProviderNotAttached,
    ProviderInUse, TooManyWaiting, QueueMoved, TaggedNotFound, TooManyTags, TaskSet, AccessKey, Node, VolumeNotTied, VolumeInUse,
    VolumeMayBeInUse, VolumeCopyNotFound, VolumeCopyIsCurrent, Transaction, ImageInUse);
variants!(TaskSetRejection, OF_TASK_SETS, of_task_sets: NotExternal, External, Remain, NotFound, TooMany, Exists, Scaled, Primary,
    Draining);
variants!(AccessKeyRejection, OF_ACCESS_KEYS, of_access_keys: NotFound, Exists, NotFirst, TooMany, Last, OtherKeyFile);
variants!(NodeRejection, OF_NODES, of_nodes: Known, NotInvited, WrongToken, Expired, Used, Removed);
variants!(Refusal, REFUSALS, refusal: Capacity, NotActive, AgentDisconnected, Overcommitted, Cpu, Memory, Ports, PortTaken, Gpu, Attribute, MemberOf,
    DistinctInstance, Volume, OldCopy, OtherReplica, VolumeBlocked, RuntimeDown, Addresses, Platform, LocalData, Network, Path);

/// The names of the covered variants.
#[derive(Default)]
pub(crate) struct Seen(BTreeSet<&'static str>);

impl Seen {
    /// Records an outcome. A command counts as covered only if it succeeded.
    pub(crate) fn outcome(&mut self, what: &Command, outcome: &Outcome) {
        self.0.insert(match outcome {
            Ok(_) => command(what),
            Err(why) => rejection(why),
        });
        if let Err(Rejection::TaskSet(why)) = outcome {
            self.0.insert(of_task_sets(why));
        }
        if let Err(Rejection::AccessKey(why)) = outcome {
            self.0.insert(of_access_keys(why));
        }
        if let Err(Rejection::Node(why)) = outcome {
            self.0.insert(of_nodes(why));
        }
    }

    pub(crate) fn refusal(&mut self, why: &Refusal) {
        self.0.insert(refusal(why));
    }

    pub(crate) fn missing(&self) -> Vec<String> {
        let of_kinds = [OF_TASK_SETS, OF_ACCESS_KEYS, OF_NODES].concat();
        let all = [COMMANDS, REJECTIONS, &of_kinds, REFUSALS].concat();
        all.into_iter()
            .filter(|name| !self.0.contains(name))
            .map(str::to_owned)
            .collect()
    }
}
