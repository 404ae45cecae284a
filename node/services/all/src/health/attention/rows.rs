//! Finds the rows of the generic table that cannot be deserialized as the type of their kind. Readers skip such a row, and no
//! request overwrites it.

use std::sync::atomic::{AtomicU64, Ordering};

use quorate_core::balancing::rows::{RegisteredTarget, TARGET};
use quorate_core::table::Row;
use quorate_resources::{NetworkCheck, Resource, autoscaling, cloudmap, cloudwatch, ec2, elbv2};
use quorate_services_automation::{automation, events, scheduler};
use quorate_services_base::context::Context;
use quorate_services_base::identity::key_times;
use quorate_services_base::identity::rows::{Entity, EntityKind};
use quorate_services_base::quotas;
use quorate_services_ecs::fleet;
use quorate_services_identity::{secrets, security, ssm};
use quorate_services_monitoring::{logs, notifications};
use quorate_services_network::acm;
use serde::de::DeserializeOwned;

use super::{Condition, Item, SubjectKind};
use crate::admin;
use crate::fis;

type Parse = fn(&Row) -> serde_json::Result<()>;

struct RowType {
    kind: &'static str,
    resource: Parse,
    part: Parse,
}

fn parse<T: DeserializeOwned>(row: &Row) -> serde_json::Result<()> {
    row.value.body.read::<T>().map(drop)
}

const fn of_kind<T: DeserializeOwned>(kind: &'static str) -> RowType {
    RowType {
        kind,
        resource: parse::<T>,
        part: parse::<T>,
    }
}

const fn of<T: Resource>() -> RowType {
    of_kind::<T>(T::KIND)
}

const fn with_parts<T: Resource, Part: DeserializeOwned>() -> RowType {
    RowType {
        part: parse::<Part>,
        ..of::<T>()
    }
}

/// Every kind whose rows have content. The tests of the API check that none is missing.
const TYPES: &[RowType] = &[
    of::<NetworkCheck>(),
    of::<quorate_resources::sites::NetworkConfiguration>(),
    of::<acm::rows::Certificate>(),
    of::<admin::network::Report>(),
    of::<automation::runs::RunningTask>(),
    of::<automation::runs::Run>(),
    of::<cloudmap::Instance>(),
    of::<cloudmap::Namespace>(),
    of::<cloudmap::Operation>(),
    of::<cloudmap::Service>(),
    of::<cloudwatch::Alarm>(),
    of::<quorate_services_network::elbv2::settings::Settings>(),
    of::<ec2::Address>(),
    of::<ec2::InternetGateway>(),
    of::<ec2::NatGateway>(),
    of::<ec2::NetworkAcl>(),
    of::<ec2::RouteTable>(),
    of::<ec2::SecurityGroup>(),
    of::<ec2::SecurityGroupRule>(),
    of::<ec2::Subnet>(),
    of::<ec2::Vpc>(),
    of::<ec2::EgressOnlyGateway>(),
    of::<ec2::FlowLog>(),
    of::<ec2::PrefixList>(),
    of::<ec2::VpcEndpoint>(),
    of::<quorate_services_network::ec2::dhcp::DhcpOptions>(),
    of::<quorate_services_network::ec2::key_pairs::KeyPair>(),
    of::<ec2::Peering>(),
    with_parts::<
        quorate_services_network::ec2::launch_templates::LaunchTemplate,
        quorate_services_network::ec2::launch_templates::Version,
    >(),
    of::<quorate_services_ecs::auto_scaling::Group>(),
    of::<quorate_services_ecs::auto_scaling::LaunchConfiguration>(),
    of::<logs::resource_policies::ResourcePolicy>(),
    of::<quorate_services_monitoring::cloudwatch::alarm_changes::AlarmChange>(),
    of::<quorate_services_monitoring::cloudwatch::dashboards::Dashboard>(),
    of::<quorate_services_volumes::efs::rows::AccessPoint>(),
    of::<quorate_services_volumes::efs::rows::FileSystem>(),
    of::<quorate_services_volumes::efs::rows::MountTarget>(),
    of::<quorate_services_identity::iam::instance_profiles::InstanceProfile>(),
    of::<quorate_services_identity::kms::rows::Alias>(),
    of::<quorate_services_identity::kms::rows::Key>(),
    of::<quorate_services_monitoring::sns::topics::Topic>(),
    of::<logs::metric_filters::MetricFilter>(),
    of::<crate::health::alerts::Alert>(),
    of::<notifications::queue::Delivery>(),
    of::<notifications::queue::Message>(),
    of::<notifications::settings::NotificationSettings>(),
    of::<notifications::signing::SigningKey>(),
    with_parts::<notifications::recipients::Recipient, notifications::recipients::DeliveryStatus>(),
    of::<quorate_services_base::shared_rows::image_rows::Image>(),
    of::<quorate_services_base::shared_rows::image_rows::Layer>(),
    of::<quorate_services_base::shared_rows::image_rows::Repository>(),
    of::<quorate_services_base::shared_rows::image_rows::RegistrySettings>(),
    of::<quorate_services_base::shared_rows::image_rows::Tag>(),
    of::<quorate_resources::blobs::Blob>(),
    of::<quorate_services_base::identity::provider::Provider>(),
    of::<elbv2::Listener>(),
    of::<elbv2::LoadBalancer>(),
    of::<elbv2::Rule>(),
    of::<elbv2::TargetGroup>(),
    of::<events::connections::Connection>(),
    of::<events::destinations::ApiDestinationRow>(),
    of::<events::rules::Cursor>(),
    of::<events::rules::Rule>(),
    of::<fleet::hooks::HookRun>(),
    of::<fleet::scaling::ScaledMachine>(),
    of::<fleet::roll::Roll>(),
    of::<fis::rows::StoredTemplate>(),
    of::<fis::rows::Experiment>(),
    of::<fis::rows::Control>(),
    of::<fis::injections::Injection>(),
    of::<admin::chaos_reports::StoredReport>(),
    of::<fleet::scaling::Scaling>(),
    of::<quorate_services_base::identity::rows::ManagedPolicy>(),
    of::<quotas::Changed>(),
    of::<crate::apps::ingress::HostName>(),
    with_parts::<quorate_services_ecs::ecs::express::Express, quorate_core::state::ImagePin>(),
    of::<quorate_resources::route53::HostedZone>(),
    of::<quorate_resources::route53::RecordSet>(),
    of::<scheduler::groups::ScheduleGroupRow>(),
    of::<scheduler::schedules::Schedule>(),
    of::<quorate_services_volumes::volumes::destinations::Destination>(),
    of::<quorate_services_volumes::volumes::off_site::OffSite>(),
    of::<quorate_core::restoration::Restoration>(),
    of::<quorate_core::state::DataHome>(),
    of::<quorate_core::state::FoundPaths>(),
    of::<quorate_core::state::WantedPaths>(),
    of::<quorate_services_volumes::volumes::repository::File>(),
    of::<quorate_services_volumes::volumes::rows::Job>(),
    of::<quorate_services_volumes::volumes::rows::AgentStep>(),
    of::<quorate_services_volumes::volumes::rows::Volume>(),
    of_kind::<quorate_services_volumes::volumes::rows::Job>(
        quorate_services_volumes::volumes::rows::ENDED_JOB,
    ),
    of::<security::Machine>(),
    of::<security::SecuritySettings>(),
    of::<quorate_services_identity::task_access::TaskAccess>(),
    of::<security::tokens::Token>(),
    of_kind::<Entity>(EntityKind::Group.row_kind()),
    of_kind::<Entity>(EntityKind::Role.row_kind()),
    of_kind::<Entity>(EntityKind::User.row_kind()),
    of_kind::<RegisteredTarget>(TARGET),
    // Only its key is read.
    of_kind::<quorate_services_base::records::Unparsed>(security::machines::BOUND),
    of_kind::<key_times::Time>(key_times::EXPIRY),
    of_kind::<key_times::Time>(key_times::LAST_USE),
    with_parts::<
        quorate_services_monitoring::autoscaling::targets::ScalableTargetRow,
        autoscaling::Activity,
    >(),
    with_parts::<crate::apps::projects::Project, crate::apps::projects::row::Part>(),
    with_parts::<logs::rows::Group, logs::rows::Stream>(),
    with_parts::<secrets::rows::Secret, secrets::rows::StoredValue>(),
    with_parts::<ssm::rows::StoredParameter, ssm::rows::StoredVersion>(),
];

/// Tries to deserialize the row. Returns `None` if its kind has no registered type.
pub fn check(row: &Row) -> Option<serde_json::Result<()>> {
    let found = TYPES.iter().find(|one| one.kind == row.key.kind)?;
    Some(if row.key.part.is_empty() {
        found.resource
    } else {
        found.part
    }(row))
}

/// A revision of the table in which every row was readable. Only rows that were written later are parsed again.
#[derive(Default)]
pub struct Checked(AtomicU64);

/// Lists the unreadable rows. The parser's message could quote a stored value, so only the error's position is shown.
pub(super) fn items(cx: &Context<'_>, checked: &Checked) -> Vec<Item> {
    let (table, through) = (cx.state.table(), checked.0.load(Ordering::Relaxed));
    let items = Vec::from_iter(
        table
            .rows()
            .filter(|row| row.version > through)
            .filter_map(item),
    );
    if items.is_empty() {
        checked.0.store(table.revision(), Ordering::Relaxed);
    }
    items
}

fn item(row: &Row) -> Option<Item> {
    let column = check(row)?.err()?.column();
    let detail = format!(
        "This version cannot read the stored record (at byte {column}), so it has no effect and cannot be changed. Run the version that wrote it, or restore a backup."
    );
    Some(Item::new(
        SubjectKind::Record,
        row.key.to_string(),
        Condition::problem("Unreadable", detail),
    ))
}
