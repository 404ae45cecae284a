//! An Express service's part of the shared balancer: its name, certificate, rule and target groups.

use quorate_aws::exception::Exception;
use quorate_core::ids::{ClusterName, ServiceKey};
use quorate_resources::elbv2::{NOT_EXPOSED, SHARED_BALANCER, URL_TAG};
use quorate_responses::{acm, elbv2};
use quorate_services_base::request::derived_id;
use serde_json::{Value, json};

use super::row::{Ingress, id};
use super::steps::Steps;

const CHALLENGE_PORT: u16 = 80;
const GROUPS_OF_SERVICE: usize = 2;

#[derive(Debug, PartialEq)]
pub(super) struct Address {
    has_tls: bool,
    /// Empty if the host name is to be generated.
    host: String,
    port: u16,
}

impl Address {
    pub(super) fn parse(url: &str) -> Result<Self, Exception> {
        let parsed = url
            .split_once("://")
            .filter(|it| ["http", "https"].contains(&it.0))
            .and_then(|(scheme, rest)| {
                let rest = rest.trim_end_matches('/');
                let (host, port) = rest
                    .split_once(':')
                    .unwrap_or((rest, if scheme == "https" { "443" } else { "80" }));
                Some(Self {
                    has_tls: scheme == "https",
                    host: host.to_lowercase(),
                    port: port.parse().ok()?,
                })
            });
        parsed
            .filter(|it| {
                it.port > 0
                    && (it.host.is_empty()
                        || quorate_services_network::cloudmap::is_dns_name(&it.host))
            })
            .ok_or_else(|| {
                Exception::invalid_parameter(format!(
                    "The address ({URL_TAG}) must be http://[HOST][:PORT] or https://[HOST][:PORT]."
                ))
            })
    }

    fn url(&self) -> String {
        let (scheme, usual) = if self.has_tls {
            ("https", 443)
        } else {
            ("http", 80)
        };
        format!(
            "{scheme}://{}{}",
            self.host,
            if self.port == usual {
                String::new()
            } else {
                format!(":{}", self.port)
            }
        )
    }
}

/// A label that is unique to the service.
fn label(key: &ServiceKey) -> String {
    let plain = Vec::from_iter(
        key.name
            .as_str()
            .split(['-', '_'])
            .filter(|it| !it.is_empty()),
    )
    .join("-")
    .to_lowercase();
    if key.cluster == ClusterName::default_cluster()
        && plain == key.name.as_str()
        && plain.len() < 64
    {
        return plain;
    }
    format!("{plain:.40}-{:.9}", derived_id("", id(key)))
        .trim_start_matches('-')
        .to_owned()
}

fn balancer(steps: &mut Steps<'_>, is_private: bool) -> Result<elbv2::LoadBalancer, Exception> {
    let (name, scheme) = if is_private {
        (format!("{SHARED_BALANCER}-internal"), "internal")
    } else {
        (SHARED_BALANCER.to_owned(), "internet-facing")
    };
    let found = steps.call::<elbv2::DescribeLoadBalancersOutput>(
        "elasticloadbalancing:DescribeLoadBalancers",
        json!({"Names": [name]}),
    );
    let balancer = found
        .or_else(|_| {
            steps.call(
                "elasticloadbalancing:CreateLoadBalancer",
                json!({"Name": name, "Scheme": scheme}),
            )
        })?
        .load_balancers
        .pop()
        .unwrap_or_default()
        .value;
    if is_private && balancer.scheme != scheme {
        return Err(Exception::invalid_parameter(format!(
            "The load balancer {name} is not internal."
        )));
    }
    Ok(balancer)
}

fn listener(
    steps: &mut Steps<'_>,
    balancer: &str,
    port: u16,
    certificate: &str,
) -> Result<String, Exception> {
    let (protocol, certificates) = if certificate.is_empty() {
        ("HTTP", json!([]))
    } else {
        ("HTTPS", json!([{"CertificateArn": certificate}]))
    };
    let all: elbv2::DescribeListenersOutput = steps.call(
        "elasticloadbalancing:DescribeListeners",
        json!({"LoadBalancerArn": balancer}),
    )?;
    let Some(found) = all
        .listeners
        .into_iter()
        .find(|it| it.port == i64::from(port))
    else {
        let actions = json!([{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "404", "MessageBody": NOT_EXPOSED}}]);
        let body = json!({"LoadBalancerArn": balancer, "Port": port, "Protocol": protocol, "Certificates": certificates, "DefaultActions": actions});
        return Ok(steps
            .call::<elbv2::DescribeListenersOutput>("elasticloadbalancing:CreateListener", body)?
            .listeners
            .pop()
            .unwrap_or_default()
            .value
            .listener_arn);
    };
    if found.protocol != protocol {
        return Err(Exception::invalid_parameter(format!(
            "Port {port} already serves {}.",
            found.protocol
        )));
    }
    if found
        .certificates
        .iter()
        .any(|it| it.certificate_arn != certificate)
    {
        steps.write(
            "elasticloadbalancing:AddListenerCertificates",
            json!({"ListenerArn": found.listener_arn, "Certificates": certificates}),
        )?;
    }
    Ok(found.value.listener_arn)
}

/// Finds the certificate for a host name. Generated names share a wildcard certificate, which ACME's HTTP challenge cannot issue.
fn find_certificate(
    ingress: &mut Ingress,
    steps: &mut Steps<'_>,
    balancer_name: &str,
) -> Result<(), Exception> {
    let (parent, has_acme) = (
        ingress.host.split_once('.').unwrap_or_default().1,
        quorate_services_network::elbv2::settings::Settings::of(&steps.state)
            .acme_directory
            .is_some(),
    );
    let (names, mut found, mut token) = (
        [format!("*.{parent}"), ingress.host.clone()],
        Vec::new(),
        None,
    );
    loop {
        let page: acm::ListCertificatesResponse = steps.call(
            "acm:ListCertificates",
            json!({"CertificateStatuses": ["ISSUED", "PENDING_VALIDATION"], "NextToken": token}),
        )?;
        found.extend(page.certificate_summary_list.into_iter().filter(|it| {
            it.subject_alternative_name_summaries
                .iter()
                .any(|name| names.contains(name))
        }));
        token = page.next_token;
        if token.is_none() {
            break;
        }
    }
    ingress.certificate =
        if let Some(found) = found.into_iter().min_by_key(|it| it.status != "ISSUED") {
            found.certificate_arn
        } else {
            if has_acme {
                listener(steps, &ingress.balancer, CHALLENGE_PORT, "")?;
            }
            ingress.owns_certificate = has_acme || parent != balancer_name;
            steps
                .call::<acm::RequestCertificateResponse>(
                    "acm:RequestCertificate",
                    json!({"DomainName": names[usize::from(ingress.owns_certificate)]}),
                )?
                .certificate_arn
        };
    Ok(())
}

/// Sets up the service's route. Returns the target group that receives traffic, and the idle group. `group` has the parameters
/// for creating a group.
pub(super) fn ensure(
    ingress: &mut Ingress,
    steps: &mut Steps<'_>,
    key: &ServiceKey,
    mut address: Address,
    mut group: Value,
) -> Result<[String; GROUPS_OF_SERVICE], Exception> {
    while ingress.groups.len() < GROUPS_OF_SERVICE {
        group["Name"] = format!(
            "{:.22}{:.9}",
            label(key),
            derived_id("", format!("{} {}", steps.cx.request, ingress.groups.len()))
        )
        .into();
        let created: elbv2::DescribeTargetGroupsOutput =
            steps.call("elasticloadbalancing:CreateTargetGroup", group.clone())?;
        ingress.groups.extend(
            created
                .target_groups
                .into_iter()
                .map(|it| it.value.target_group_arn),
        );
    }
    // A new deployment first returns the traffic to the last one that completed.
    let state = steps.cx.state;
    let serving = state
        .service(key)
        .and_then(|it| {
            state
                .revision(it.completed?)?
                .spec
                .balancing
                .targets
                .first()
        })
        .map(|it| &it.group);
    let (balancer, has_rule, is_chosen) = (
        balancer(steps, ingress.is_private)?,
        steps
            .write(
                "elasticloadbalancing:DescribeRules",
                json!({"RuleArns": [ingress.rule]}),
            )
            .is_ok(),
        address != Address::parse("https://")?,
    );
    ingress.groups.sort_by_key(|it| Some(it) != serving);
    if address.host.is_empty() {
        address.host = format!("{}.{}", label(key), balancer.dns_name);
    }
    if ingress.url != address.url() || !has_rule {
        let principals = steps.principals.clone();
        // A custom name or port can take traffic from other services, so the role's permissions are not enough.
        if is_chosen {
            steps.principals.truncate(1);
        }
        remove_rule(ingress, steps);
        add_rule(ingress, steps, balancer, address)?;
        steps.principals = principals;
    }
    Ok([0, 1].map(|place| ingress.groups[place].clone()))
}

fn add_rule(
    ingress: &mut Ingress,
    steps: &mut Steps<'_>,
    balancer: elbv2::LoadBalancer,
    address: Address,
) -> Result<(), Exception> {
    (ingress.url, ingress.host, ingress.balancer) =
        (address.url(), address.host, balancer.load_balancer_arn);
    if address.has_tls {
        find_certificate(ingress, steps, &balancer.dns_name)?;
    }
    ingress.listener = listener(steps, &ingress.balancer, address.port, &ingress.certificate)?;
    let rules = steps
        .call::<elbv2::DescribeRulesOutput>(
            "elasticloadbalancing:DescribeRules",
            json!({"ListenerArn": ingress.listener, "PageSize": 400}),
        )?
        .rules;
    if rules
        .iter()
        .flat_map(|it| &it.conditions)
        .any(|it| it.host_header_config.values.contains(&ingress.host))
    {
        return Err(Exception::invalid_parameter(format!(
            "{} already leads to another service.",
            ingress.url
        )));
    }
    // The new rule comes first, so that no wildcard rule takes its requests.
    let adjacent = Vec::from_iter(
        rules
            .iter()
            .zip(1_u32..)
            .take_while(|(it, place)| it.priority == place.to_string()),
    );
    let priority = 1 + adjacent
        .iter()
        .take_while(|(it, _)| {
            it.conditions.iter().any(|one| {
                one.field == "host-header"
                    && !one.host_header_config.values.concat().contains(['*', '?'])
            })
        })
        .count();
    for (rule, place) in adjacent[priority - 1..].iter().rev() {
        steps.write(
            "elasticloadbalancing:SetRulePriorities",
            json!({"RulePriorities": [{"RuleArn": rule.rule_arn, "Priority": place + 1}]}),
        )?;
    }
    let groups = Vec::from_iter(
        ingress
            .groups
            .iter()
            .zip([100, 0])
            .map(|(arn, weight)| json!({"TargetGroupArn": arn, "Weight": weight})),
    );
    let (conditions, actions) = (
        json!([{"Field": "host-header", "Values": [ingress.host]}]),
        json!([{"Type": "forward", "ForwardConfig": {"TargetGroups": groups}}]),
    );
    let mut created: elbv2::DescribeRulesOutput = steps.call("elasticloadbalancing:CreateRule", json!({"ListenerArn": ingress.listener, "Priority": priority, "Conditions": conditions, "Actions": actions}))?;
    ingress.rule = created.rules.pop().unwrap_or_default().value.rule_arn;
    Ok(())
}

/// Removes the service's rule. A listener that then serves nothing is deleted too, which frees its port.
pub(super) fn remove_rule(ingress: &mut Ingress, steps: &mut Steps<'_>) {
    steps.remove(
        "elasticloadbalancing:DeleteRule",
        json!({"RuleArn": ingress.rule}),
    );
    let (listener, certificate) = (
        json!({"ListenerArn": ingress.listener}),
        std::mem::take(&mut ingress.certificate),
    );
    let left = steps
        .call::<elbv2::DescribeRulesOutput>("elasticloadbalancing:DescribeRules", listener.clone())
        .unwrap_or_default()
        .rules;
    let answers_challenges = Address::parse(&ingress.url).is_ok_and(|it| it.port == CHALLENGE_PORT)
        && quorate_services_network::elbv2::settings::Settings::of(&steps.state)
            .acme_directory
            .is_some();
    if !answers_challenges
        && matches!(&left[..], [only] if only.actions.iter().all(|it| it.fixed_response_config.message_body == NOT_EXPOSED))
    {
        steps.remove("elasticloadbalancing:DeleteListener", listener);
    }
    if std::mem::take(&mut ingress.owns_certificate) {
        steps.remove("elasticloadbalancing:RemoveListenerCertificates", json!({"ListenerArn": ingress.listener, "Certificates": [{"CertificateArn": certificate}]}));
        steps.remove(
            "acm:DeleteCertificate",
            json!({"CertificateArn": certificate}),
        );
    }
}
