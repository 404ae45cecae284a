//! DescribeUsage, Quorate's own operation: the newest sample of every task and instance of a cluster.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_aws::exception::Exception;
use quorate_aws::input::Input;
use quorate_operations::admin;
use quorate_operations::admin::DescribeUsage;
use quorate_proto::monitoring::node_request::Kind as Ask;
use quorate_services_base::context::{Context, json_body};
use quorate_services_base::ecs_state::clusters;
use quorate_services_base::monitoring::Monitoring;

use super::UsageLabels;

pub async fn describe(
    cx: &Context<'_>,
    nodes: &dyn Monitoring,
    input: Input,
) -> Result<Bytes, Exception> {
    let request: DescribeUsage = input.read()?;
    let cluster = clusters::existing(cx, request.cluster.as_deref())?;
    let mut reports: Vec<_> = nodes
        .ask_all(Ask::Usage(cx.state.fargate_host(&cluster.name).to_string()))
        .await
        .replies
        .into_iter()
        .flat_map(|reply| reply.usage)
        .collect();
    // An agent that has just reconnected to another node is reported by both nodes.
    reports.sort_by_key(|report| report.time_ms);
    let newest: BTreeMap<_, _> = reports
        .iter()
        .map(|report| (&report.instance_id, report))
        .collect();
    let (mut tasks, mut instances) = (Vec::new(), Vec::new());
    for (id, report) in newest {
        let Some(instance) = id.parse().ok().and_then(|id| cx.state.instance(&id)) else {
            continue;
        };
        instances.push(admin::InstanceCapacity {
            instance_id: id.clone(),
            hostname: instance.hostname.to_string(),
            registered_cpu: instance.registered.cpu_units,
            registered_memory: instance.registered.memory_mib,
        });
        for usage in &report.tasks {
            let labels = UsageLabels::of(cx.state, instance, usage).filter(|labels| {
                labels.cluster == cluster.name.as_str()
                    && request
                        .service
                        .as_ref()
                        .is_none_or(|service| service == labels.service)
            });
            tasks.extend(labels.map(|labels| admin::TaskUsage {
                task_id: usage.task_id.clone(),
                instance_id: id.clone(),
                service_name: labels.service.to_owned(),
                cpu_units: usage.cpu_units,
                memory_bytes: usage.memory_bytes,
                cpu_utilization: labels.cpu_percent,
                memory_utilization: labels.memory_percent,
                received_bytes_per_second: usage.received_bytes_per_s,
                sent_bytes_per_second: usage.sent_bytes_per_s,
            }));
        }
    }
    Ok(json_body(&admin::Usage { instances, tasks }))
}
