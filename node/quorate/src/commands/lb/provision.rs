//! Finds or creates what puts a target group on a port of the shared balancer. Every step can be repeated.

use quorate_client::{Client, ClientError};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::{all, elb};
use crate::failure::{Exit, Failure};
use crate::render::{list, text};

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

pub(crate) async fn balancer(client: &Client) -> Result<Value, ClientError> {
    match all(client, "LoadBalancers", json!({}))
        .await?
        .into_iter()
        .find(|one| one["LoadBalancerName"] == BALANCER)
    {
        Some(found) => Ok(found),
        None => Ok(
            elb(client, "CreateLoadBalancer", json!({"Name": BALANCER})).await?["LoadBalancers"][0]
                .take(),
        ),
    }
}

/// The ARN of an HTTP target group. Without a path, any answer to `/` below 500 is healthy.
pub(crate) async fn group(
    client: &Client,
    name: &str,
    target_type: &str,
    port: u16,
    health_path: Option<&str>,
) -> Result<Value, ClientError> {
    let mut body = json!({
        "HealthCheckPath": health_path.unwrap_or("/"), "Matcher": {"HttpCode": if health_path.is_some() { "200-399" } else { "200-499" }},
        "HealthCheckIntervalSeconds": 10, "HealthyThresholdCount": 2, "UnhealthyThresholdCount": 3,
    });
    let operation = match all(client, "TargetGroups", json!({}))
        .await?
        .iter()
        .find(|one| one["TargetGroupName"] == name)
    {
        Some(found) if health_path.is_none() => return Ok(found["TargetGroupArn"].clone()),
        Some(found) => {
            body["TargetGroupArn"] = found["TargetGroupArn"].clone();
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
    Ok(elb(client, operation, body).await?["TargetGroups"][0]["TargetGroupArn"].take())
}

/// The listener on a port. A new one answers 404.
pub(crate) async fn listener(
    client: &Client,
    balancer: &Value,
    port: u16,
    tls_name: Option<&str>,
) -> Result<Value, Failure> {
    let (arn, protocol) = (
        &balancer["LoadBalancerArn"],
        if tls_name.is_some() { "HTTPS" } else { "HTTP" },
    );
    let found = all(client, "Listeners", json!({"LoadBalancerArn": arn}))
        .await?
        .into_iter()
        .find(|one| one["Port"] == port);
    if let Some(other) = found.as_ref().filter(|one| one["Protocol"] != protocol) {
        return Err(Failure::new(
            Exit::PortTaken,
            format!("port {port} already serves {}", text(other, "/Protocol")),
        )
        .next("choose another --port"));
    }
    let mut certificates = Vec::new();
    if let Some(name) = tls_name {
        certificates.push(json!({"CertificateArn": certificate(client, name).await?}));
    }
    let Some(listener) = found else {
        let not_found = json!([{"Type": "fixed-response", "FixedResponseConfig": {"StatusCode": "404", "MessageBody": "No service is exposed under this name.\n"}}]);
        let body = json!({"LoadBalancerArn": arn, "Port": port, "Protocol": protocol, "Certificates": certificates, "DefaultActions": not_found});
        return Ok(elb(client, "CreateListener", body).await?["Listeners"][0].take());
    };
    if certificates != list(&listener, "/Certificates") {
        elb(
            client,
            "AddListenerCertificates",
            json!({"ListenerArn": listener["ListenerArn"], "Certificates": certificates}),
        )
        .await?;
    }
    Ok(listener)
}

/// The ARN of a certificate that names the host, imported or requested.
async fn certificate(client: &Client, name: &str) -> Result<Value, ClientError> {
    let names = [
        name.to_owned(),
        format!("*.{}", name.split_once('.').unwrap_or_default().1),
    ];
    let mut body = json!({"CertificateStatuses": ["ISSUED", "PENDING_VALIDATION"]});
    loop {
        let page = client
            .call_service("acm", "ListCertificates", body.clone())
            .await?;
        let covers = |one: &&Value| {
            list(one, "/SubjectAlternativeNameSummaries")
                .iter()
                .any(|own| names.iter().any(|name| own == name))
        };
        if let Some(found) = list(&page, "/CertificateSummaryList").iter().find(covers) {
            return Ok(found["CertificateArn"].clone());
        }
        if page["NextToken"].is_null() {
            return Ok(client
                .call_service("acm", "RequestCertificate", json!({"DomainName": name}))
                .await?["CertificateArn"]
                .take());
        }
        body["NextToken"] = page["NextToken"].clone();
    }
}

/// Forwards a host's requests to the group, or without a host all that no rule takes.
pub(crate) async fn route(
    client: &Client,
    listener: &Value,
    host: Option<&str>,
    group: &Value,
) -> Result<(), Failure> {
    let (arn, actions) = (
        &listener["ListenerArn"],
        json!([{"Type": "forward", "TargetGroupArn": group}]),
    );
    let rules = all(client, "Rules", json!({"ListenerArn": arn})).await?;
    let is_it = |rule: &&Value| {
        host.map_or(rule["IsDefault"] == true, |host| {
            list(rule, "/Conditions").len() == 1
                && rule["Conditions"][0]["HostHeaderConfig"]["Values"] == json!([host])
        })
    };
    match (
        rules.iter().find(is_it).map(|rule| &rule["Actions"][0]),
        host,
    ) {
        (Some(action), _)
            if list(action, "/ForwardConfig/TargetGroups")
                .iter()
                .any(|one| one["TargetGroupArn"] == *group) => {}
        (Some(action), None) if action["Type"] == "fixed-response" => drop(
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
                    .all(|rule| text(rule, "/Priority") != priority.to_string())
            });
            elb(client, "CreateRule", json!({"ListenerArn": arn, "Priority": priority, "Conditions": [{"Field": "host-header", "Values": [host]}], "Actions": actions})).await?;
        }
        _ => {
            let what = format!(
                "{} of port {} already leads elsewhere",
                host.unwrap_or("the default rule"),
                text(listener, "/Port")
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
    balancer: &Value,
    tasks_group: &Value,
    port: u16,
) -> Result<bool, ClientError> {
    const NAME: &str = "quorate-load-balancer";
    let ec2 =
        async |operation: &str, body: Value| client.call_service("ec2", operation, body).await;
    let find = async |filters: Value| {
        Ok::<_, ClientError>(
            list(
                &ec2("DescribeSecurityGroups", json!({"Filters": filters})).await?,
                "/SecurityGroups",
            )
            .first()
            .cloned(),
        )
    };
    let Some(vpc) = find(json!([{"Name": "group-id", "Values": [tasks_group]}]))
        .await?
        .map(|group| group["VpcId"].clone())
    else {
        return Ok(false);
    };
    let own = match find(json!([{"Name": "vpc-id", "Values": [vpc]}, {"Name": "group-name", "Values": [NAME]}])).await? {
        Some(found) => found,
        None => ec2("CreateSecurityGroup", json!({"GroupName": NAME, "VpcId": vpc, "Description": "The balancer of quorate service expose"})).await?,
    };
    let rules = [
        (
            &own["GroupId"],
            json!({"IpProtocol": "tcp", "FromPort": 0, "ToPort": 65535, "IpRanges": [{"CidrIp": "0.0.0.0/0"}]}),
        ),
        (
            tasks_group,
            json!({"IpProtocol": "tcp", "FromPort": port, "ToPort": port, "UserIdGroupPairs": [{"GroupId": own["GroupId"]}]}),
        ),
    ];
    // A group that is attached already may have been narrowed on purpose.
    let mut attached = list(balancer, "/SecurityGroups").to_vec();
    for (group, rule) in rules
        .into_iter()
        .skip(usize::from(attached.contains(&own["GroupId"])))
    {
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
    if !attached.contains(&own["GroupId"]) {
        attached.push(own["GroupId"].clone());
        elb(
            client,
            "SetSecurityGroups",
            json!({"LoadBalancerArn": balancer["LoadBalancerArn"], "SecurityGroups": attached}),
        )
        .await?;
    }
    Ok(true)
}
