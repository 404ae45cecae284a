//! Defines where the value of each IAM condition key comes from. The module `reference` lists which actions have which keys.

use quorate_aws::policy::{Keys, Policy};
use serde_json::{Map, Value};

use self::Source::{Absent, Computed, Members, MembersOr, Resource, Unavailable};
use super::{ecs_conditions as ecs, reference, values_at};
use crate::context::Context;
use crate::json::items;

type Input = Map<String, Value>;

#[derive(Clone, Copy)]
enum Source {
    /// The values at these paths of the input.
    Members(&'static [&'static str]),
    /// A member of the input, and its default value.
    MembersOr(&'static str, &'static str),
    Computed(fn(&Context<'_>, &Input) -> Vec<String>),
    /// The service's `needs` sets it with the resource.
    Resource,
    /// AWS sets it only for a feature that is refused here.
    Absent,
    /// AWS would set it, and Quorate cannot.
    Unavailable,
}

#[rustfmt::skip]
const SOURCES: &[(&str, Source)] = &[
    ("acm:CertificateAuthority", Members(&["CertificateAuthorityArn"])),
    ("acm:CertificateKeyPairOrigin", Unavailable),
    ("acm:CertificateTransparencyLogging", Members(&["Options.CertificateTransparencyLoggingPreference"])),
    ("acm:DomainNames", Computed(domain_names)),
    ("acm:Export", Members(&["Options.Export"])),
    ("acm:KeyAlgorithm", Members(&["KeyAlgorithm"])),
    ("acm:ValidationMethod", Members(&["ValidationMethod"])),
    ("application-autoscaling:scalable-dimension", Members(&["ScalableDimension"])),
    ("application-autoscaling:service-namespace", Members(&["ServiceNamespace"])),
    ("autoscaling:CapacityReservationIds", Unavailable),
    ("autoscaling:CapacityReservationResourceGroupArns", Unavailable),
    ("autoscaling:ForceDelete", Members(&["ForceDelete"])),
    ("autoscaling:ImageId", Unavailable),
    ("autoscaling:InstanceType", Members(&["InstanceType"])),
    ("autoscaling:InstanceTypes", Unavailable),
    ("autoscaling:LaunchConfigurationName", Members(&["LaunchConfigurationName"])),
    ("autoscaling:LaunchTemplateVersionSpecified", Unavailable),
    ("autoscaling:LoadBalancerNames", Absent),
    ("autoscaling:MaxSize", Members(&["MaxSize"])),
    ("autoscaling:MetadataHttpEndpoint", Members(&["MetadataOptions.HttpEndpoint"])),
    ("autoscaling:MetadataHttpPutResponseHopLimit", Members(&["MetadataOptions.HttpPutResponseHopLimit"])),
    ("autoscaling:MetadataHttpTokens", Members(&["MetadataOptions.HttpTokens"])),
    ("autoscaling:MinSize", Members(&["MinSize"])),
    ("autoscaling:OperatorPrincipal", Absent),
    ("autoscaling:SpotPrice", Members(&["SpotPrice"])),
    ("autoscaling:TargetCapacityTypes", Unavailable),
    ("autoscaling:TargetGroupARNs", Members(&["TargetGroupARNs"])),
    ("autoscaling:TrafficSourceIdentifiers", Unavailable),
    ("autoscaling:VPCZoneIdentifiers", Unavailable),
    ("aws:Referer", Unavailable),
    ("aws:SourceIdentity", Unavailable),
    ("aws:UserAgent", Unavailable),
    ("cloudwatch:AlarmActions", Members(&["AlarmActions", "OKActions", "InsufficientDataActions"])),
    ("cloudwatch:AlarmTagsPropagationEnabled", Unavailable),
    ("cloudwatch:HasAccessGrant", Unavailable),
    ("cloudwatch:namespace", Members(&["Namespace"])),
    ("ec2:AccepterVpc", Unavailable),
    ("ec2:AllocationId", Resource),
    ("ec2:Attribute", Unavailable),
    ("ec2:Attribute/", Unavailable),
    ("ec2:AvailabilityZone", Resource),
    ("ec2:AvailabilityZoneId", Resource),
    ("ec2:CreateAction", Resource),
    ("ec2:DhcpOptionsID", Resource),
    ("ec2:Domain", Resource),
    ("ec2:InternetGatewayID", Resource),
    ("ec2:IpamPrefixListResolverTargetId", Absent),
    ("ec2:Ipv4IpamPoolId", Absent),
    ("ec2:Ipv6IpamPoolId", Absent),
    ("ec2:KeyPairName", Resource),
    ("ec2:KeyPairType", Resource),
    ("ec2:ManagedResourceOperator", Absent),
    ("ec2:NetworkAclID", Resource),
    ("ec2:PublicIpAddress", Resource),
    ("ec2:Region", Resource),
    ("ec2:RequesterVpc", Unavailable),
    ("ec2:RouteTableID", Resource),
    ("ec2:SecurityGroupID", Resource),
    ("ec2:SubnetID", Resource),
    ("ec2:Tenancy", Resource),
    ("ec2:Vpc", Resource),
    ("ec2:VpcID", Resource),
    ("ec2:VpcPeeringConnectionID", Resource),
    ("ec2:VpceMultiRegion", Unavailable),
    ("ec2:VpcePrivateDnsPreference", Members(&["DnsOptions.PrivateDnsPreference"])),
    ("ec2:VpcePrivateDnsSpecifiedDomains", Members(&["DnsOptions.PrivateDnsSpecifiedDomains"])),
    ("ec2:VpceServiceName", Members(&["ServiceName"])),
    ("ec2:VpceServiceOwner", Unavailable),
    ("ec2:VpceServiceRegion", Members(&["ServiceRegion"])),
    ("ecs:CreateAction", Resource),
    ("ecs:account-setting", Members(&["name"])),
    ("ecs:auto-assign-public-ip", Computed(ecs::assigns_public_ip)),
    ("ecs:capacity-provider", Computed(ecs::capacity_providers)),
    ("ecs:cluster", Resource),
    ("ecs:compute-compatibility", Members(&["requiresCompatibilities"])),
    ("ecs:container-instances", Computed(ecs::container_instances)),
    ("ecs:container-name", Resource),
    ("ecs:enable-ebs-volumes", Computed(|_, input| has_items(input, "volumeConfigurations"))),
    ("ecs:enable-ecs-managed-tags", Members(&["enableECSManagedTags"])),
    ("ecs:enable-execute-command", Members(&["enableExecuteCommand"])),
    ("ecs:enable-service-connect", Members(&["serviceConnectConfiguration.enabled"])),
    ("ecs:enable-vpc-lattice", Computed(|_, input| has_items(input, "vpcLatticeConfigurations"))),
    ("ecs:fargate-ephemeral-storage-kms-key", Members(&["configuration.managedStorageConfiguration.fargateEphemeralStorageKmsKeyId"])),
    ("ecs:instance-metadata-tags-propagation", Absent),
    ("ecs:namespace", Computed(ecs::namespace)),
    ("ecs:privileged", Resource),
    ("ecs:propagate-tags", Members(&["propagateTags"])),
    ("ecs:service", Resource),
    ("ecs:subnet", Members(&["networkConfiguration.awsvpcConfiguration.subnets", "networkConfiguration.subnets"])),
    ("ecs:task", Resource),
    ("ecs:task-cpu", Computed(ecs::task_cpu)),
    ("ecs:task-definition", Resource),
    ("ecs:task-memory", Computed(ecs::task_memory)),
    ("elasticfilesystem:CreateAction", Resource),
    ("elasticfilesystem:Encrypted", MembersOr("Encrypted", "false")),
    ("elasticloadbalancing:CreateAction", Resource),
    ("elasticloadbalancing:ListenerProtocol", Members(&["Protocol"])),
    ("elasticloadbalancing:Scheme", MembersOr("Scheme", "internet-facing")),
    ("elasticloadbalancing:SecurityGroup", Members(&["SecurityGroups"])),
    ("elasticloadbalancing:SecurityPolicy", Members(&["SslPolicy"])),
    ("elasticloadbalancing:Subnet", Members(&["Subnets", "SubnetMappings.SubnetId"])),
    ("events:ManagedBy", Absent),
    ("events:TargetArn", Members(&["Targets.Arn"])),
    ("events:creatorAccount", Computed(account)),
    ("events:detail-type", Computed(|_, input| in_pattern(input, "detail-type"))),
    ("events:detail.eventTypeCode", Computed(|_, input| in_pattern(input, "detail.eventTypeCode"))),
    ("events:detail.service", Computed(|_, input| in_pattern(input, "detail.service"))),
    ("events:detail.userIdentity.principalId", Computed(|_, input| in_pattern(input, "detail.userIdentity.principalId"))),
    ("events:source", Computed(|_, input| in_pattern(input, "source"))),
    ("iam:AWSServiceName", Members(&["AWSServiceName"])),
    ("iam:AssociatedResourceArn", Unavailable),
    ("iam:PassedToService", Resource),
    ("iam:PermissionsBoundary", Absent),
    ("iam:PolicyARN", Members(&["PolicyArn"])),
    ("iam:RoleTemplateARN", Absent),
    ("kms:BypassPolicyLockoutSafetyCheck", Members(&["BypassPolicyLockoutSafetyCheck"])),
    ("kms:CallerAccount", Computed(account)),
    ("kms:EncryptionContext:", Unavailable),
    ("kms:EncryptionContextKeys", Unavailable),
    ("kms:GrantConstraintSourceArn", Unavailable),
    ("kms:GrantConstraintType", Unavailable),
    ("kms:GrantIsForAWSResource", Unavailable),
    ("kms:GrantOperations", Members(&["Operations"])),
    ("kms:GranteePrincipal", Members(&["GranteePrincipal"])),
    ("kms:GranteeServicePrincipal", Unavailable),
    ("kms:KeyOrigin", MembersOr("Origin", "AWS_KMS")),
    ("kms:KeySpec", Members(&["KeySpec", "CustomerMasterKeySpec"])),
    ("kms:KeyUsage", MembersOr("KeyUsage", "ENCRYPT_DECRYPT")),
    ("kms:MultiRegion", MembersOr("MultiRegion", "false")),
    ("kms:MultiRegionKeyType", Unavailable),
    ("kms:RequestAlias", Unavailable),
    ("kms:RetiringPrincipal", Members(&["RetiringPrincipal"])),
    ("kms:RetiringServicePrincipal", Unavailable),
    ("kms:RotationPeriodInDays", MembersOr("RotationPeriodInDays", "365")),
    ("kms:ScheduleKeyDeletionPendingWindowInDays", MembersOr("PendingWindowInDays", "30")),
    ("kms:TrailingDaysWithoutKeyUsage", Unavailable),
    ("kms:ViaService", Absent),
    ("route53:ChangeResourceRecordSetsActions", Members(&["ChangeBatch.Changes.Action"])),
    ("route53:ChangeResourceRecordSetsNormalizedRecordNames", Resource),
    ("route53:ChangeResourceRecordSetsRecordTypes", Members(&["ChangeBatch.Changes.ResourceRecordSet.Type"])),
    ("route53:VPCs", Resource),
    ("secretsmanager:AddReplicaRegions", Members(&["AddReplicaRegions.Region"])),
    ("secretsmanager:Description", Members(&["Description"])),
    ("secretsmanager:ForceDeleteWithoutRecovery", Members(&["ForceDeleteWithoutRecovery"])),
    ("secretsmanager:ForceOverwriteReplicaSecret", Members(&["ForceOverwriteReplicaSecret"])),
    ("secretsmanager:KmsKeyArn", Unavailable),
    ("secretsmanager:KmsKeyId", Members(&["KmsKeyId"])),
    ("secretsmanager:Name", Members(&["Name"])),
    ("secretsmanager:RecoveryWindowInDays", Members(&["RecoveryWindowInDays"])),
    ("secretsmanager:SecretId", Members(&["SecretId"])),
    ("secretsmanager:SecretPrimaryRegion", Absent),
    ("secretsmanager:Type", Members(&["Type"])),
    ("secretsmanager:VersionId", Members(&["VersionId"])),
    ("secretsmanager:VersionStage", Computed(version_stage)),
    ("secretsmanager:resource/AllowRotationLambdaArn", Absent),
    ("secretsmanager:resource/Type", Absent),
    ("servicediscovery:NamespaceArn", Resource),
    ("servicediscovery:NamespaceName", Resource),
    ("servicediscovery:ServiceArn", Resource),
    ("servicediscovery:ServiceCreatedByAccount", Computed(account)),
    ("servicediscovery:ServiceName", Resource),
    ("sns:Endpoint", Members(&["Endpoint"])),
    ("sns:Protocol", Members(&["Protocol"])),
    ("ssm:Overwrite", MembersOr("Overwrite", "false")),
    ("ssm:Policies", Absent),
    ("ssm:Recursive", MembersOr("Recursive", "false")),
    ("sts:ExternalId", Members(&["ExternalId"])),
    ("sts:RoleAuthorizedByIdp", Unavailable),
    ("sts:RoleSessionName", Members(&["RoleSessionName"])),
    ("sts:SourceIdentity", Unavailable),
    ("sts:TransitiveTagKeys", Members(&["TransitiveTagKeys"])),
];

fn source(key: &str) -> Option<Source> {
    let place = SOURCES.binary_search_by_key(&key, |(name, _)| name).ok()?;
    Some(SOURCES[place].1)
}

/// The keys of an action that follow from the call's input.
pub(super) fn of_input(cx: &Context<'_>, action: &str, input: &Input) -> Keys {
    let mut keys = Keys::default();
    for key in reference::action(action)
        .into_iter()
        .flat_map(|it| &it.keys)
    {
        let values = match source(key) {
            Some(Members(paths)) => paths.iter().flat_map(|it| values_at(input, it)).collect(),
            Some(MembersOr(member, default)) => {
                vec![
                    values_at(input, member)
                        .pop()
                        .unwrap_or_else(|| default.to_owned()),
                ]
            }
            Some(Computed(compute)) => compute(cx, input),
            Some(Resource | Absent | Unavailable) | None => continue,
        };
        values.into_iter().for_each(|value| keys.add(key, value));
    }
    keys
}

/// The keys that AWS would set and Quorate cannot.
pub fn unavailable() -> impl Iterator<Item = &'static str> {
    let unavailable = SOURCES.iter().filter(|(_, it)| matches!(it, Unavailable));
    unavailable.map(|(key, _)| *key)
}

/// Names the first Deny that depends on a condition key which Quorate cannot set. Such a Deny would not work as it does on AWS.
pub fn ineffective_deny(policy: &Policy) -> Option<String> {
    policy.keys_of_denials().find_map(|(statement, written)| {
        let name = written.split_inclusive('/').next().unwrap_or_default();
        let key = unavailable().find(|key| key.eq_ignore_ascii_case(name))?;
        let has_key = |action: &String| {
            key.starts_with("aws:")
                || reference::action(action).is_some_and(|it| it.keys.iter().any(|one| one == key))
        };
        actions()
            .filter(has_key)
            .any(|action| statement.has_action(&action))
            .then(|| format!("The Deny in {statement} depends on the condition key {written:.200}, which Quorate cannot set."))
    })
}

fn actions() -> impl Iterator<Item = String> {
    reference::implemented_actions().chain(["iam:PassRole".to_owned()])
}

fn account(cx: &Context<'_>, _: &Input) -> Vec<String> {
    vec![cx.arn_scope.account.clone()]
}

fn has_items(input: &Input, member: &str) -> Vec<String> {
    let has_some = input.get(member).is_some_and(|it| !items(it).is_empty());
    vec![has_some.to_string()]
}

fn domain_names(_: &Context<'_>, input: &Input) -> Vec<String> {
    let names = ["DomainName", "SubjectAlternativeNames"].map(|it| values_at(input, it));
    names
        .iter()
        .flatten()
        .map(|name| name.to_ascii_lowercase())
        .collect()
}

/// The values that a rule's event pattern lists for a field.
fn in_pattern(input: &Input, path: &str) -> Vec<String> {
    let pattern = input.get("EventPattern").and_then(Value::as_str);
    let pattern = pattern.and_then(|text| serde_json::from_str(text).ok());
    values_at(&pattern.unwrap_or_default(), path)
}

/// A read that names no version gets the current one.
fn version_stage(_: &Context<'_>, input: &Input) -> Vec<String> {
    let mut stages = values_at(input, "VersionStage");
    if stages.is_empty() && !input.contains_key("VersionId") {
        stages.push("AWSCURRENT".to_owned());
    }
    stages
}

/// Each condition key that comes from a member of the input, with the path of that member.
pub fn member_paths() -> impl Iterator<Item = (&'static str, &'static str)> {
    SOURCES.iter().flat_map(|(key, source)| {
        let paths = match source {
            Members(paths) => paths,
            MembersOr(member, _) => std::slice::from_ref(member),
            _ => &[],
        };
        paths.iter().map(|path| (*key, *path))
    })
}
#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn every_key_of_every_action_has_a_source() {
        assert!(SOURCES.is_sorted_by_key(|(key, _)| key));
        let listed = actions().filter_map(|action| reference::action(&action));
        for key in listed.flat_map(|action| &action.keys) {
            assert!(source(key).is_some(), "{key}");
        }
    }
}
