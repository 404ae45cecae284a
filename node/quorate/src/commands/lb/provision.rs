//! Finds or creates what puts a target group on a port of the shared balancer. Every step can be repeated.

use quorate_client::{Client, ClientError};
use quorate_responses::{WithJson, acm, ec2, elbv2};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{balancers, elb, listeners, rules, target_groups};
use crate::failure::{Exit, Failure};
use crate::response::Typed;

/// One balancer for all exposed services, because they share the ports of the ingress instances.
const BALANCER: &str = "quorate";
/// Of a name's 32 characters, the rest are a hyphen and a hash.
const NAME_KEPT: usize = 23;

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

/// The ARN of an HTTP target group. Without a path, any answer to `/` below 500 is healthy.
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

/// The listener on a port. A new one answers 404.
pub(crate) async fn listener(
    client: &Client,
    balancer: &elbv2::LoadBalancer,
    port: u16,
    tls_name: Option<&str>,
) -> Result<elbv2::Listener, Failure> {
    let (arn, protocol) = (
        &balancer.load_balancer_arn,
        if tls_name.is_some() { "HTTPS" } else { "HTTP" },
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
    let mut arns = Vec::new();
    if let Some(name) = tls_name {
        arns.push(certificate(client, name).await?);
    }
    let certificates = Vec::from_iter(arns.iter().map(|arn| json!({"CertificateArn": arn})));
    let Some(listener) = found else {
        let not_found = json!([{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "404", "MessageBody": "No service is exposed under this name.\n"}}]);
        let body = json!({"LoadBalancerArn": arn, "Port": port, "Protocol": protocol, "Certificates": certificates, "DefaultActions": not_found});
        let mut created: elbv2::DescribeListenersOutput =
            elb(client, "CreateListener", body).await?.typed()?;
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

/// The ARN of a certificate that names the host, imported or requested.
async fn certificate(client: &Client, name: &str) -> Result<String, ClientError> {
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
        let covers = |one: &&acm::CertificateSummary| {
            one.subject_alternative_name_summaries
                .iter()
                .any(|own| names.iter().any(|name| own == name))
        };
        if let Some(found) = page.certificate_summary_list.iter().find(covers) {
            return Ok(found.certificate_arn.clone());
        }
        if page.next_token.is_none() {
            return Ok(client
                .call_service("acm", "RequestCertificate", json!({"DomainName": name}))
                .await?
                .typed::<acm::RequestCertificateResponse>()?
                .certificate_arn);
        }
        body["NextToken"] = json!(page.next_token);
    }
}

/// Forwards a host's requests to the group, or without a host all that no rule takes.
pub(crate) async fn route(
    client: &Client,
    listener: &elbv2::Listener,
    host: Option<&str>,
    group: &str,
) -> Result<(), Failure> {
    let (arn, actions) = (
        &listener.listener_arn,
        json!([{"Type": "forward", "TargetGroupArn": group}]),
    );
    let rules = rules(client, listener).await?;
    let is_it = |rule: &&WithJson<elbv2::Rule>| {
        host.map_or(rule.is_default, |host| matches!(&rule.conditions[..], [only] if only.host_header_config.values == [host]))
    };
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
        (Some(action), None) if action.r#type == "fixed-response" => drop(
            elb(
                client,
                "ModifyListener",
                json!({"ListenerArn": arn, "DefaultActions": actions}),
            )
            .await?,
        ),
        (None, Some(host)) => {
            let priority = (1..).find(|priority: &u32| {
                rules
                    .iter()
                    .all(|rule| rule.priority != priority.to_string())
            });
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
    let own = match find(json!([{"Name": "vpc-id", "Values": [vpc]}, {"Name": "group-name", "Values": [NAME]}])).await? {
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
    // A group that is attached already may have been narrowed on purpose.
    let mut attached = balancer.security_groups.clone();
    for (group, rule) in rules.into_iter().skip(usize::from(attached.contains(&own))) {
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
