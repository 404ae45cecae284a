//! Quorate's own operations: nodes, access keys, security, sticky volumes, and explanations of the past and of plans.

mod access;
mod audit;
mod causes;
mod changes;
pub(crate) mod chaos_reports;
pub mod console;
mod explain;
mod forecast;
mod give_up;
mod identity_providers;
mod members;
pub(crate) mod needs;
pub(crate) mod network;
mod output;
mod owners;
mod past;
#[cfg(feature = "next-version")]
mod rehearsal;
mod replicas;
mod schedules;
mod search;
mod settings;
mod summaries;
pub(crate) mod volumes;

use bytes::Bytes;
use quorate_aws::codec::Protocol;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_core::StateVersion;
use quorate_services_base::context::Context;
pub use quorate_services_base::identity::presets::scheduler_role;
use quorate_services_base::operation::Handler::{
    self, Attention, ExpensiveRead, Local, Membership, Nodes, Read, Upgrade, Write,
};
use quorate_services_base::operation::{Operation, ServiceDefinition};
use quorate_services_base::typed::{self, handler};
use quorate_services_ecs::ecs::unsupported;
use quorate_services_ecs::fleet::{roll_operations, scaling};
pub use quorate_services_identity::access_keys;
use quorate_services_identity::iam::presets;
pub use quorate_services_identity::key_times;
use quorate_services_identity::security::{key_file, machines, operations, tokens};
use quorate_services_identity::task_access;
use quorate_services_images::ecr;
use quorate_services_volumes::volumes as backups;

pub use self::access_keys::{fresh as fresh_access_key, user_id};
pub use self::members::Welcome;
pub(crate) use self::network::problem_of as network_problem;
pub use self::network::record_check as record_network_check;
pub use self::past::{gone, moment};
use crate::health::alerts;

const NAME: &str = "quorate";
pub(crate) const TARGET_PREFIX: &str = "Quorate_20261122";

pub(crate) static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: "ecs",
    protocol: Protocol::Json {
        target_prefix: TARGET_PREFIX,
    },
    model: None,
    needs: needs::of,
    operations: OPERATIONS,
};

#[rustfmt::skip]
const OPERATIONS: &[Operation] = &[
    row("ListNodes", "*", Nodes),
    row("DescribeAttention", "*", Attention).point_in_time(),
    row("DescribeUpgrade", "*", Upgrade),
    #[cfg(feature = "next-version")]
    row("RehearseUpgrade", "*", Write(rehearsal::ask, rehearsal::answer)),
    row("InviteNode", "*", Membership(members::invite, members::invited)),
    row("JoinNode", "*", Write(members::join, members::joined)),
    row("PromoteNode", "*", Membership(members::promote, members::changed)),
    row("RemoveNode", "*", Membership(members::remove, members::changed)),
    row("TransferLeader", "*", Membership(members::transfer, members::changed)),
    row("CreateAccessKey", "*", Write(access_keys::create, access_keys::created)),
    row("ListAccessKeys", "*", Read(access_keys::list)).point_in_time(),
    row("UpdateAccessKey", "*", Write(access_keys::update, access_keys::changed)),
    row("DeleteAccessKey", "*", Write(access_keys::delete, access_keys::changed)),
    row("ExpireAccessKey", "*", handler!(write, key_times::expire)),
    row("RecordAccessKeyUse", "*", handler!(write, key_times::record_use)).serialized().audited(false),
    row("CreateLimitedUser", "*", handler!(write, presets::create_user)),
    row("AssignOwner", "*", Write(owners::assign, owners::assigned)),
    row("CreateJoinToken", "*", Write(|cx, input| typed::write(cx, input, tokens::create), tokens::created)),
    row("ListJoinTokens", "*", handler!(read, tokens::list)).point_in_time(),
    row("RevokeJoinToken", "*", handler!(write, tokens::revoke)),
    row("UseJoinToken", "*", handler!(write, machines::use_token))
        .serialized(),
    row("DescribeSecurity", "*", handler!(read, operations::describe)).point_in_time(),
    row("SecureCluster", "*", handler!(write, operations::secure)),
    row("RotateCertificateAuthority", "*", Membership(operations::rotate, typed::respond)),
    row("DistributeKeyFile", "*", handler!(monitor_input, key_file::distribute)).audited(true),
    row("UseKey", "*", Membership(key_file::use_key, typed::respond)),
    row("ReadAuditLog", "*", handler!(monitor_input, audit::read)),
    row("DescribeAlerts", "*", handler!(read, alerts::describe)),
    row("AddAlertRecipient", "*", handler!(write, alerts::add)),
    row("RemoveAlertRecipient", "*", handler!(write, alerts::remove)),
    row("TestAlerts", "*", handler!(write, alerts::test)),
    row("ConfigureNotifications", "*", handler!(write, quorate_services_base::shared_rows::notification_settings::configure)),
    row("FollowSubscriptionLink", "*", handler!(write, quorate_services_monitoring::sns::subscriptions::follow_link)),
    row("DescribeQuotas", "*", handler!(read, quorate_services_base::quotas::describe)).point_in_time(),
    row("SetQuota", "*", handler!(write, quorate_services_base::quotas::set)),
    row("WatchEvents", "cluster/{cluster}", Local(permission_only)),
    row("SaveBackup", "*", Read(new_backup_key)).audited(true).point_in_time(),
    row("ReadPastState", "*", Local(permission_only)),
    row("DescribeTaskOutput", "task/{cluster}/{tasks}", Read(output::describe)).point_in_time(),
    row("ReadTaskLogs", "cluster/{cluster}", handler!(monitor_input, quorate_services_monitoring::logs::tasks::read)),
    row("DescribeUsage", "cluster/{cluster}", handler!(monitor_input, quorate_services_monitoring::cloudwatch::usage::describe)),
    row("ForwardPort", "task/{cluster}/{task}", Read(quorate_services_ecs::ecs::execute::forward_port)).audited(true),
    row("ExecuteCommandAsUser", "task/{cluster}/{task}", Read(quorate_services_ecs::ecs::execute::execute_command_as_user)).also(&["cluster/{cluster}"]).audited(true),
    row("DescribeExperiments", "cluster/{cluster}", handler!(read, crate::fis::experiments::describe)).point_in_time(),
    row("PutChaosReport", "cluster/{cluster}", handler!(write, chaos_reports::put)),
    row("DescribeChaosReports", "cluster/{cluster}", handler!(read, chaos_reports::describe)).point_in_time(),
    row("DescribeReplicas", "service/{cluster}/{service}", Read(replicas::describe)).point_in_time(),
    row("ReplaceReplica", "cluster/{cluster}", Write(replicas::replace, replicas::replaced)),
    row("ListVolumes", "cluster/{cluster}", Read(volumes::list)).point_in_time(),
    row("ReleaseVolume", "cluster/{cluster}", Write(volumes::release, volumes::changed)),
    row("UseVolumeCopy", "cluster/{cluster}", Write(volumes::use_copy, volumes::changed)),
    row("DeleteVolumeCopy", "cluster/{cluster}", Write(volumes::delete_copy, volumes::changed)),
    row("BackUpVolume", "cluster/{cluster}", handler!(write, backups::operations::start)),
    row("RestoreVolume", "cluster/{cluster}", handler!(write, backups::operations::start)),
    row("RecoverVolume", "cluster/{cluster}", handler!(write, backups::operations::start)),
    row("MoveVolume", "cluster/{cluster}", handler!(write, backups::operations::start)),
    row("VerifyVolumeBackup", "cluster/{cluster}", handler!(write, backups::operations::start)),
    row("DeleteVolumeBackup", "cluster/{cluster}", handler!(write, backups::operations::start)),
    row("CancelVolumeJob", "cluster/{cluster}", handler!(write, backups::operations::cancel)),
    row("ConfigureVolumeBackups", "cluster/{cluster}", handler!(write, backups::operations::configure)),
    row("DescribeVolumeJob", "cluster/{cluster}", handler!(read, backups::describe::job)).point_in_time(),
    row("DescribeVolumeBackups", "cluster/{cluster}", handler!(read, backups::describe::backups)).point_in_time(),
    row("GetVolumePassword", "cluster/{cluster}", handler!(read, backups::repository::get_password)).audited(true),
    row("ReadVolumeRepository", "cluster/{cluster}", Handler::Manifests),
    row("CheckBackupDestination", "*", Handler::Manifests).audited(true),
    row("PutBackupDestination", "*", handler!(write, backups::destinations::put)),
    row("DeleteBackupDestination", "*", handler!(write, backups::destinations::delete)),
    row("DescribeBackupDestinations", "*", handler!(read, backups::destinations::describe)).point_in_time(),
    row("RefreshVolumeBackups", "cluster/{cluster}", Handler::Manifests),
    row("PutOffSiteBackup", "*", handler!(write, backups::off_site::put)),
    row("StartOffSiteBackup", "*", handler!(write, backups::off_site::start)),
    row("DeleteOffSiteBackup", "*", handler!(write, backups::off_site::delete)),
    row("DescribeOffSiteBackup", "*", handler!(read, backups::off_site::describe)).point_in_time(),
    row("TakeOver", "*", handler!(write, crate::lifecycle::restoration::take_over)),
    row("GiveUpContainerInstance", "container-instance/{cluster}/{containerInstance}", Write(give_up::give_up, give_up::given_up)),
    row("PlanProject", "cluster/{cluster}", ExpensiveRead(|cx, input| typed::read(cx, input, crate::apps::projects::plan))),
    row("ApplyProject", "cluster/{cluster}", handler!(write, crate::apps::projects::apply)),
    row("DescribeProjects", "cluster/{cluster}", handler!(read, crate::apps::projects::describe)).point_in_time(),
    row("CreateNetworkResource", "*", handler!(write, quorate_services_network::ec2::given_ids::create)),
    row("ConfigureNetwork", "*", handler!(write, network::configure)),
    row("StartNetworkCheck", "*", handler!(write, network::start_check)),
    row("DescribeNetwork", "*", handler!(read, network::describe)).point_in_time(),
    row("ListEndpoints", "cluster/{cluster}", handler!(read, network::list_endpoints)).point_in_time(),
    row("ConfigureLoadBalancing", "*", handler!(write, quorate_services_network::elbv2::settings::configure)),
    row("DescribeLoadBalancing", "*", handler!(read, quorate_services_network::elbv2::settings::describe)).point_in_time(),
    row("LaunchService", "service/{cluster}/{service}", Write(crate::apps::express::launch::run, typed::respond)).serialized(),
    row("ExposeService", "service/{cluster}/{service}", Write(crate::apps::ingress::operations::expose, typed::respond)).serialized(),
    row("DescribeServiceRoute", "service/{cluster}/{service}", handler!(read, crate::apps::ingress::operations::describe)).point_in_time(),
    row("DescribeSchedules", "*", Read(schedules::describe)).point_in_time(),
    row("CreateTaskSchedule", "cluster/{cluster}", Write(crate::apps::task_schedules::create, typed::respond)).since(StateVersion::SAFE_DEFAULTS),
    row("RunSchedule", "*", handler!(write, schedules::run)),
    row("StartInstanceRoll", "cluster/{cluster}", handler!(write, roll_operations::start)),
    row("ResumeInstanceRoll", "cluster/{cluster}", handler!(write, roll_operations::resume)),
    row("StopInstanceRoll", "cluster/{cluster}", handler!(write, roll_operations::stop)),
    row("DescribeInstanceRoll", "cluster/{cluster}", handler!(read, roll_operations::describe)).point_in_time(),
    row("DescribeManagedScaling", "*", handler!(read, scaling::describe)).point_in_time(),
    row("ConfigureRegistry", "*", handler!(write, ecr::settings::configure)),
    row("DescribeImageStore", "*", handler!(read, ecr::settings::describe_store)).point_in_time(),
    row("CollectLayers", "*", handler!(write, ecr::settings::collect)),
    row("ListRepositorySummaries", "*", handler!(list, ecr::summaries::repositories)).point_in_time(),
    row("ListImageSummaries", "*", ExpensiveRead(|cx, input| typed::list(cx, input, ecr::summaries::images))).point_in_time(),
    row("ConfigureIdentityProvider", "*", handler!(write, identity_providers::configure)),
    row("DescribeIdentityProviders", "*", handler!(read, identity_providers::describe)),
        row("ConfigureTaskAccess", "*", handler!(write, task_access::configure)),
    row("DescribeTaskAccess", "*", handler!(read, task_access::describe)),
    row("ValidateTaskDefinition", "*", Read(unsupported::validate)).point_in_time(),
    row("DescribeSettings", "*", Local(settings::describe)),
    row("CreateConsoleLink", "*", handler!(local, console::create_link)).audited(true),
    row("SignOut", "*", handler!(write, console::sign_out)),
    row("RevokeConsoleToken", "*", handler!(write, console::revoke)),
    row("DescribeAccess", "*", handler!(local, access::describe)),
    row("SearchTasks", "*", ExpensiveRead(|cx, input| typed::read(cx, input, search::tasks))).point_in_time(),
    row("ListServiceSummaries", "*", ExpensiveRead(|cx, input| typed::read(cx, input, summaries::services))).point_in_time(),
    row("ListInstanceSummaries", "*", ExpensiveRead(|cx, input| typed::read(cx, input, summaries::instances))).point_in_time(),
    row("DescribeHistory", "*", handler!(local, past::describe)),
    row("DescribeChanges", "cluster/{cluster}", ExpensiveRead(changes::describe)).point_in_time(),
    row("DescribePlacement", "cluster/{cluster}", ExpensiveRead(explain::describe)).point_in_time(),
    row("DescribePlan", "cluster/{cluster}", ExpensiveRead(forecast::describe)).point_in_time(),
];

/// SaveBackup names the permission for `GET /backup`. It returns the key with which the client encrypts that download.
fn new_backup_key(cx: &Context<'_>, _: Input) -> Result<Bytes, Exception> {
    Ok(crate::json_body(&quorate_operations::admin::BackupKey {
        file_key: quorate_resources::without_nulls(&crate::keychain::FileKey::new(cx.keychain)),
    }))
}

/// The handler of operations that exist only to name a permission: for `GET /events` and the header `X-Quorate-At`.
fn permission_only(_: &Context<'_>, _: Input) -> Result<Bytes, Exception> {
    Ok(Bytes::from_static(b"{}"))
}

const fn row(name: &'static str, resource: &'static str, handler: Handler) -> Operation {
    Operation::new(NAME, || &SERVICE, name, resource, handler)
}
