//! Finds or creates the resources that expose a target group on the shared load balancer: listeners, rules, certificates and
//! security groups. Every step is idempotent.

use quorate_client::{Client, ClientError};
use quorate_resources::elbv2::{NOT_EXPOSED, SHARED_BALANCER as BALANCER};
use quorate_responses::{WithJson, acm, admin, ec2, ecs, elbv2};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{balancers, elb, listeners, rules, target_groups};
use crate::failure::{Exit, Failure};
use crate::response::Typed;

/// The length of a name's readable part. With a hyphen and the hash, the name reaches the limit of 32 characters.
const NAME_KEPT: usize = 23;
const CHALLENGE_PORT: u16 = 80;

/// A name for a balancer or a target group: the start of `readable`, and a hash of `identity`.
pub(crate) fn unique_name(readable: &str, identity: &str) -> String {
    let start: String = readable
        .replace('_', "-")
        .trim_start_matches('-')
        .chars()
        .take(NAME_KEPT)
        .collect();
    let hash = Sha256::digest(identity);
    format!(
        "{start}-{:08x}",
        u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]])
    )
    .trim_start_matches('-')
    .to_owned()
}

pub(crate) async fn balancer(client: &Client) -> Result<elbv2::LoadBalancer, ClientError> {
    if let Some(found) = balancers(client)
        .await?
        .into_iter()
        .find(|one| one.load_balancer_name == BALANCER)
    {
        return Ok(found.value);
    }
    let mut created: elbv2::DescribeLoadBalancersOutput =
        elb(client, "CreateLoadBalancer", json!({"Name": BALANCER}))
            .await?
            .typed()?;
    Ok(created.load_balancers.pop().unwrap_or_default().value)
}

/// The ARN in a response of CreateTargetGroup or ModifyTargetGroup.
pub(crate) fn only_group(response: Value) -> Result<String, ClientError> {
    let mut groups = response
        .typed::<elbv2::DescribeTargetGroupsOutput>()?
        .target_groups;
    Ok(groups.pop().unwrap_or_default().value.target_group_arn)
}

/// Finds or creates an HTTP target group, and returns its ARN. Without `health_path`, any status below 500 for `/` is healthy.
pub(crate) async fn group(
    client: &Client,
    name: &str,
    target_type: &str,
    port: u16,
    health_path: Option<&str>,
) -> Result<String, ClientError> {
    let mut body = json!({
        "HealthCheckPath": health_path.unwrap_or("/"), "Matcher": {"HttpCode": if health_path.is_some() { "200-399" } else { "200-499" }},
        "HealthCheckIntervalSeconds": 10, "HealthyThresholdCount": 2, "UnhealthyThresholdCount": 3,
    });
    let operation = match target_groups(client, json!({}))
        .await?
        .iter()
        .find(|one| one.target_group_name == name)
    {
        Some(found) if health_path.is_none() => return Ok(found.target_group_arn.clone()),
        Some(found) => {
            body["TargetGroupArn"] = json!(found.target_group_arn);
            "ModifyTargetGroup"
        }
        None => {
            (
                body["Name"],
                body["Protocol"],
                body["Port"],
                body["TargetType"],
            ) = (name.into(), "HTTP".into(), port.into(), target_type.into());
            "CreateTargetGroup"
        }
    };
    only_group(elb(client, operation, body).await?)
}

/// Finds or creates the listener on a port. A new listener responds with 404 by default.
pub(crate) async fn listener(
    client: &Client,
    balancer: &elbv2::LoadBalancer,
    port: u16,
    certificate: Option<&str>,
) -> Result<elbv2::Listener, Failure> {
    let (arn, protocol) = (
        &balancer.load_balancer_arn,
        if certificate.is_some() {
            "HTTPS"
        } else {
            "HTTP"
        },
    );
    let found = listeners(client, balancer)
        .await?
        .into_iter()
        .find(|one| one.port == i64::from(port));
    if let Some(other) = found.as_ref().filter(|one| one.protocol != protocol) {
        return Err(Failure::new(
            Exit::PortTaken,
            format!("port {port} already serves {}", other.protocol),
        )
        .next("choose another --port"));
    }
    let arns = Vec::from_iter(certificate.map(str::to_owned));
    let certificates = Vec::from_iter(arns.iter().map(|arn| json!({"CertificateArn": arn})));
    let Some(listener) = found else {
        let not_found = json!([{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "404", "MessageBody": NOT_EXPOSED}}]);
        let body = json!({"LoadBalancerArn": arn, "Port": port, "Protocol": protocol, "Certificates": certificates, "DefaultActions": not_found});
        let mut created: elbv2::DescribeListenersOutput = elb(client, "CreateListener", body)
            .await
            .map_err(port_taken)?
            .typed()?;
        return Ok(created.listeners.pop().unwrap_or_default().value);
    };
    if arns
        .iter()
        .ne(listener.certificates.iter().map(|one| &one.certificate_arn))
    {
        elb(
            client,
            "AddListenerCertificates",
            json!({"ListenerArn": listener.listener_arn, "Certificates": certificates}),
        )
        .await?;
    }
    Ok(listener.value)
}

fn port_taken(error: ClientError) -> Failure {
    match error {
        ClientError::Exception { code, message, .. }
            if code.starts_with("InvalidConfigurationRequest") =>
        {
            Failure::new(Exit::PortTaken, message)
        }
        other => other.into(),
    }
}

/// Reads the load balancing settings. They are empty if the caller may not read them.
pub(crate) async fn settings(client: &Client) -> admin::LoadBalancing {
    client
        .call_quorate("DescribeLoadBalancing", json!({}))
        .await
        .and_then(Typed::typed)
        .unwrap_or_default()
}

/// Finds or requests a certificate for the host, and returns its ARN. With ACME, it first opens a listener for the HTTP challenges.
pub(crate) async fn certificate(
    client: &Client,
    balancer: &elbv2::LoadBalancer,
    name: &str,
) -> Result<String, Failure> {
    let found = find_certificate(client, name).await?;
    if found
        .as_ref()
        .is_none_or(|one| one.r#type == "AMAZON_ISSUED")
        && settings(client).await.acme_directory.is_some()
    {
        let opened = listener(client, balancer, CHALLENGE_PORT, None).await;
        opened.map_err(|failure| {
            failure.next(
                "ACME needs an HTTP listener on port 80: free the port, or import a certificate",
            )
        })?;
    }
    Ok(match found {
        Some(found) => found.certificate_arn,
        None => {
            client
                .call_service("acm", "RequestCertificate", json!({"DomainName": name}))
                .await?
                .typed::<acm::RequestCertificateResponse>()?
                .certificate_arn
        }
    })
}

/// Finds a certificate that covers `name`. An issued certificate is preferred to a pending certificate.
pub(crate) async fn find_certificate(
    client: &Client,
    name: &str,
) -> Result<Option<acm::CertificateSummary>, ClientError> {
    let mut found = Vec::new();
    let names = [
        name.to_owned(),
        format!("*.{}", name.split_once('.').unwrap_or_default().1),
    ];
    let mut body = json!({"CertificateStatuses": ["ISSUED", "PENDING_VALIDATION"]});
    loop {
        let page: acm::ListCertificatesResponse = client
            .call_service("acm", "ListCertificates", body.clone())
            .await?
            .typed()?;
        let covers = |one: &acm::CertificateSummary| {
            one.subject_alternative_name_summaries
                .iter()
                .any(|own| names.iter().any(|name| own == name))
        };
        found.extend(page.certificate_summary_list.into_iter().filter(covers));
        if page.next_token.is_none() {
            return Ok(found.into_iter().min_by_key(|one| one.status != "ISSUED"));
        }
        body["NextToken"] = json!(page.next_token);
    }
}

/// Routes the requests for `host` to the target group. Without a host, it sets the listener's default action. An existing rule is
/// reused if `is_abandoned` is true for that rule's target group.
pub(crate) async fn route(
    client: &Client,
    listener: &elbv2::Listener,
    host: Option<&str>,
    group: &str,
    is_abandoned: impl Fn(&str) -> bool,
) -> Result<(), Failure> {
    let (arn, actions) = (
        &listener.listener_arn,
        json!([{"Type": "forward", "TargetGroupArn": group}]),
    );
    let rules = rules(client, listener).await?;
    let is_it = |rule: &&WithJson<elbv2::Rule>| {
        host.map_or(rule.is_default, |host| matches!(&rule.conditions[..], [only] if only.host_header_config.values == [host]))
    };
    let mut earlier = rules.iter().take_while(|rule| !is_it(rule));
    if let Some(other) = earlier.find(|rule| takes_all(rule, host))
        && rules.iter().any(|rule| is_it(&rule))
    {
        let what = format!(
            "the rule with priority {} of port {} takes the requests first",
            other.priority, listener.port
        );
        return Err(Failure::new(Exit::PortTaken, what).next(format!("move that rule, or choose another --host or --port; `quorate lb describe {BALANCER}` shows the rules")));
    }
    match (
        rules
            .iter()
            .find(is_it)
            .and_then(|rule| rule.actions.first()),
        host,
    ) {
        (Some(action), _)
            if action
                .forward_config
                .target_groups
                .iter()
                .any(|one| one.target_group_arn == group) => {}
        (Some(action), None)
            if action.r#type == "fixed-response" || is_abandoned(&action.target_group_arn) =>
        {
            drop(
                elb(
                    client,
                    "ModifyListener",
                    json!({"ListenerArn": arn, "DefaultActions": actions}),
                )
                .await?,
            );
        }
        (Some(action), Some(_)) if is_abandoned(&action.target_group_arn) => {
            let rule = rules.iter().find(is_it).map(|rule| &rule.rule_arn);
            elb(
                client,
                "ModifyRule",
                json!({"RuleArn": rule, "Actions": actions}),
            )
            .await?;
        }
        (None, Some(host)) => {
            let priority = make_room(client, &rules, host).await?;
            elb(client, "CreateRule", json!({"ListenerArn": arn, "Priority": priority, "Conditions": [{"Field": "host-header", "Values": [host]}], "Actions": actions})).await?;
        }
        _ => {
            let what = format!(
                "{} of port {} already leads elsewhere",
                host.unwrap_or("the default rule"),
                listener.port
            );
            return Err(Failure::new(Exit::PortTaken, what).next(format!(
                "choose another --host or --port; `quorate lb describe {BALANCER}` shows the rules"
            )));
        }
    }
    Ok(())
}

/// Whether the rule matches every request for the host.
fn takes_all(rule: &elbv2::Rule, host: Option<&str>) -> bool {
    let covers = |pattern: &String| {
        quorate_dataplane::matches(
            pattern.to_lowercase().as_bytes(),
            host.unwrap_or_default().as_bytes(),
        )
    };
    !rule.is_default
        && rule.conditions.iter().all(|one| {
            one.host_header_config.values.iter().any(covers)
                || one
                    .path_pattern_config
                    .values
                    .iter()
                    .any(|path| matches!(&**path, "*" | "/*"))
        })
}

/// Frees and returns the priority just before the first rule that would match the host's requests, or else after every rule.
/// Later rules are renumbered if needed.
async fn make_room(
    client: &Client,
    rules: &[WithJson<elbv2::Rule>],
    host: &str,
) -> Result<u32, ClientError> {
    let numbered = Vec::from_iter(
        rules
            .iter()
            .filter_map(|rule| Some((rule.priority.parse::<u32>().ok()?, rule))),
    );
    let forwards_any_host = |rule: &elbv2::Rule| {
        rule.conditions.iter().all(|one| one.field != "host-header")
            && rule.actions.iter().any(|one| one.r#type == "forward")
    };
    let before = numbered
        .iter()
        .take_while(|(_, rule)| !takes_all(rule, Some(host)) && !forwards_any_host(rule))
        .count();
    let priority = numbered[..before].last().map_or(1, |(last, _)| last + 1);
    let adjacent = numbered[before..]
        .iter()
        .zip(priority..)
        .take_while(|((own, _), next)| own == next);
    let moved = Vec::from_iter(
        adjacent.map(|((own, rule), _)| json!({"RuleArn": rule.rule_arn, "Priority": own + 1})),
    );
    // Renumber from the last rule to the first, so that their order never changes.
    for pair in moved.iter().rev() {
        elb(
            client,
            "SetRulePriorities",
            json!({"RulePriorities": [pair]}),
        )
        .await?;
    }
    Ok(priority)
}

/// The service's security groups, or else the default security group of its subnets' VPC.
pub(crate) async fn security_groups(
    client: &Client,
    network: &ecs::AwsVpcConfiguration,
) -> Result<Vec<String>, ClientError> {
    if !network.security_groups.is_empty() || network.subnets.is_empty() {
        return Ok(network.security_groups.clone());
    }
    let describe = async |operation, filters: Value| {
        client
            .call_service("ec2", operation, json!({"Filters": filters}))
            .await
    };
    let known: ec2::DescribeSubnetsResult = describe(
        "DescribeSubnets",
        json!([{"Name": "subnet-id", "Values": network.subnets}]),
    )
    .await?
    .typed()?;
    let Some(subnet) = known.subnets.first() else {
        return Ok(Vec::new());
    };
    let filters = json!([{"Name": "vpc-id", "Values": [subnet.vpc_id]}, {"Name": "group-name", "Values": ["default"]}]);
    let found: ec2::DescribeSecurityGroupsResult =
        describe("DescribeSecurityGroups", filters).await?.typed()?;
    Ok(found
        .security_groups
        .into_iter()
        .map(|group| group.group_id)
        .collect())
}

/// Lets the balancer reach a port of the tasks in a security group. Returns false for a group that the cluster does not know.
pub(crate) async fn allow(
    client: &Client,
    balancer: &elbv2::LoadBalancer,
    tasks_group: &str,
    port: u16,
) -> Result<bool, ClientError> {
    const NAME: &str = "quorate-load-balancer";
    let ec2 =
        async |operation: &str, body: Value| client.call_service("ec2", operation, body).await;
    let find = async |filters: Value| {
        let found: ec2::DescribeSecurityGroupsResult =
            ec2("DescribeSecurityGroups", json!({"Filters": filters}))
                .await?
                .typed()?;
        Ok::<_, ClientError>(found.security_groups.into_iter().next())
    };
    let Some(vpc) = find(json!([{"Name": "group-id", "Values": [tasks_group]}]))
        .await?
        .map(|group| group.vpc_id)
    else {
        return Ok(false);
    };
    let in_vpc = async |name, values: &[String]| {
        find(json!([{"Name": "vpc-id", "Values": [vpc]}, {"Name": name, "Values": values}])).await
    };
    let attached = match &balancer.security_groups[..] {
        [] => None,
        ids => in_vpc("group-id", ids).await?,
    };
    let own = match attached.or(in_vpc("group-name", &[NAME.to_owned()]).await?) {
        Some(found) => found.group_id,
        None => ec2("CreateSecurityGroup", json!({"GroupName": NAME, "VpcId": vpc, "Description": "The balancer of quorate service expose"})).await?.typed::<ec2::CreateSecurityGroupResult>()?.group_id,
    };
    let rules = [
        (
            own.as_str(),
            json!({"IpProtocol": "tcp", "FromPort": 0, "ToPort": 65535, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}),
        ),
        (
            tasks_group,
            json!({"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "UserIdGroupPairs": [{"GroupId": own}]}),
        ),
    ];
    // A load balancer without security groups accepts everyone, so its first group does too. Existing groups are not widened,
    // because they may have been narrowed on purpose.
    let mut attached = balancer.security_groups.clone();
    for (group, rule) in rules.into_iter().skip(usize::from(!attached.is_empty())) {
        match ec2(
            "AuthorizeSecurityGroupIngress",
            json!({"GroupId": group, "IpPermissions": [rule]}),
        )
        .await
        {
            Err(ClientError::Exception { code, .. }) if code == "InvalidPermission.Duplicate" => {}
            other => drop(other?),
        }
    }
    if !attached.contains(&own) {
        attached.push(own.clone());
        elb(
            client,
            "SetSecurityGroups",
            json!({"LoadBalancerArn": balancer.load_balancer_arn, "SecurityGroups": attached}),
        )
        .await?;
    }
    Ok(true)
}
