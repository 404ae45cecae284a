//! Amazon CloudWatch: metrics, which every node keeps in memory, and metric alarms, which are replicated.

pub mod alarm_changes;
pub mod alarms;
mod builtin;
pub mod dashboards;
pub mod math;
pub mod metric;
mod metric_data;
mod metrics;
mod series;
mod types;
pub mod usage;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;

pub use self::builtin::is_published;
pub use self::builtin::{Points, UsageLabels, WARM_CPU};
pub use self::series::SeriesStore;

const NAME: &str = "cloudwatch";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: "monitoring",
    protocol: Protocol::QueryCompatible { target_prefix: "GraniteServiceVersion20100801" },
    model: embedded_model!(Kind::VALIDATION),
    needs: alarms::needs,
    operations: &[
        operation!(NAME, monitor, "PutMetricData", "*", metrics::put),
        operation!(NAME, monitor, "GetMetricData", "*", metric_data::get),
        operation!(NAME, monitor, "GetMetricStatistics", "*", metrics::get_statistics),
        operation!(NAME, monitor_list, "ListMetrics", "*", metrics::list),
        operation!(NAME, write, "PutMetricAlarm", "alarm:{AlarmName}", alarms::put),
        operation!(NAME, write, "DeleteAlarms", "alarm:{AlarmNames}", alarms::delete),
        operation!(NAME, list, "DescribeAlarms", "alarm:{AlarmNames}", alarms::describe).point_in_time(),
        operation!(NAME, read, "DescribeAlarmsForMetric", "*", alarms::describe_for_metric),
        operation!(NAME, list, "DescribeAlarmHistory", "alarm:{AlarmName}", alarms::describe_history),
        operation!(NAME, write, "SetAlarmState", "alarm:{AlarmName}", alarms::set_state),
        operation!(NAME, write, "EnableAlarmActions", "alarm:{AlarmNames}", alarms::switch_actions),
        operation!(NAME, write, "DisableAlarmActions", "alarm:{AlarmNames}", alarms::switch_actions),
        operation!(NAME, list_tags, "ListTagsForResource", "{ResourceARN}", alarms::find_tagged),
        operation!(NAME, tag, "TagResource", "{ResourceARN}", alarms::find_tagged),
        operation!(NAME, untag, "UntagResource", "{ResourceARN}", alarms::find_tagged),
        operation!(NAME, write, "PutDashboard", "dashboard/{DashboardName}", dashboards::put).stored_only("The dashboard is not displayed anywhere. Use the console or Grafana instead."),
        operation!(NAME, read, "GetDashboard", "dashboard/{DashboardName}", dashboards::get),
        operation!(NAME, list, "ListDashboards", "*", dashboards::list),
        operation!(NAME, write, "DeleteDashboards", "dashboard/{DashboardNames}", dashboards::delete),
    ],
};
