//! AWS IAM: users, groups, roles, policies and access keys.
//!
//! Most operations exist three times, for users, groups and roles. One handler serves all three, so the handlers share one request type
//! instead of generated ones, and the tests check their responses against the model.

mod attachments;
pub mod documents;
mod entities;
pub mod instance_profiles;
mod keys;
mod needs;
mod policies;
pub mod presets;
pub mod providers;
mod request;
mod service_linked_roles;
mod simulate;
pub mod task_roles;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{Handler, Operation, ServiceDefinition, embedded_model};

const NAME: &str = "iam";
const USER: &str = "user/{UserName}";
const GROUP: &str = "group/{GroupName}";
const ROLE: &str = "role/{RoleName}";
const PROFILE: &str = "instance-profile/{InstanceProfileName}";
const POLICY: &str = "{PolicyArn}";
const PROVIDER: &str = "{OpenIDConnectProviderArn}";

macro_rules! row {
    ($kind:ident, $name:literal, $resource:expr, $handler:path) => {
        Operation::new(
            NAME,
            || &SERVICE,
            $name,
            $resource,
            quorate_services_base::typed::handler!($kind, $handler),
        )
    };
}

const fn key_row(name: &'static str, handler: Handler) -> Operation {
    Operation::new(NAME, || &SERVICE, name, USER, handler)
}

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Query,
    model: embedded_model!(Kind::VALIDATION),
    needs: needs::of,
    operations: &[
        row!(write, "CreateUser", USER, entities::create),
        row!(read, "GetUser", USER, entities::get),
        row!(list, "ListUsers", "*", entities::list).point_in_time(),
        row!(write, "DeleteUser", USER, entities::delete),
        row!(write, "TagUser", USER, entities::retag),
        row!(write, "UntagUser", USER, entities::retag),
        row!(list, "ListUserTags", USER, entities::list_tags),
        row!(write, "PutUserPolicy", USER, attachments::put_inline),
        row!(read, "GetUserPolicy", USER, attachments::get_inline),
        row!(list, "ListUserPolicies", USER, attachments::list_inline),
        row!(write, "DeleteUserPolicy", USER, attachments::delete_inline),
        row!(write, "AttachUserPolicy", USER, attachments::attach),
        row!(list, "ListAttachedUserPolicies", USER, attachments::list_attached),
        row!(write, "DetachUserPolicy", USER, attachments::detach),
        row!(list, "ListGroupsForUser", USER, entities::groups_of_user),
        key_row("CreateAccessKey", Handler::Write(keys::create, keys::created)),
        row!(list, "ListAccessKeys", USER, keys::list),
        key_row("UpdateAccessKey", Handler::Write(keys::update, keys::changed)),
        key_row("DeleteAccessKey", Handler::Write(keys::delete, keys::changed)),

        row!(write, "CreateGroup", GROUP, entities::create),
        row!(list, "GetGroup", GROUP, entities::get_group),
        row!(list, "ListGroups", "*", entities::list),
        row!(write, "DeleteGroup", GROUP, entities::delete),
        row!(write, "AddUserToGroup", GROUP, entities::add_to_group),
        row!(write, "RemoveUserFromGroup", GROUP, entities::remove_from_group),
        row!(write, "PutGroupPolicy", GROUP, attachments::put_inline),
        row!(read, "GetGroupPolicy", GROUP, attachments::get_inline),
        row!(list, "ListGroupPolicies", GROUP, attachments::list_inline),
        row!(write, "DeleteGroupPolicy", GROUP, attachments::delete_inline),
        row!(write, "AttachGroupPolicy", GROUP, attachments::attach),
        row!(list, "ListAttachedGroupPolicies", GROUP, attachments::list_attached),
        row!(write, "DetachGroupPolicy", GROUP, attachments::detach),

        row!(write, "CreateRole", ROLE, entities::create),
        row!(read, "GetRole", ROLE, entities::get),
        row!(list, "ListRoles", "*", entities::list).point_in_time(),
        row!(write, "UpdateRole", ROLE, entities::update_role),
        row!(write, "UpdateRoleDescription", ROLE, entities::update_role),
        row!(write, "UpdateAssumeRolePolicy", ROLE, entities::update_role),
        row!(write, "DeleteRole", ROLE, entities::delete),
        row!(write, "TagRole", ROLE, entities::retag),
        row!(write, "UntagRole", ROLE, entities::retag),
        row!(list, "ListRoleTags", ROLE, entities::list_tags),
        row!(write, "PutRolePolicy", ROLE, attachments::put_inline),
        row!(read, "GetRolePolicy", ROLE, attachments::get_inline),
        row!(list, "ListRolePolicies", ROLE, attachments::list_inline),
        row!(write, "DeleteRolePolicy", ROLE, attachments::delete_inline),
        row!(write, "AttachRolePolicy", ROLE, attachments::attach),
        row!(list, "ListAttachedRolePolicies", ROLE, attachments::list_attached),
        row!(write, "DetachRolePolicy", ROLE, attachments::detach),
        row!(list, "ListInstanceProfilesForRole", ROLE, instance_profiles::list),
        row!(write, "CreateInstanceProfile", PROFILE, instance_profiles::create).stored_only("Machines get no credentials. Agents join with a token, and tasks have task roles."),
        row!(read, "GetInstanceProfile", PROFILE, instance_profiles::get),
        row!(write, "DeleteInstanceProfile", PROFILE, instance_profiles::delete),
        row!(write, "AddRoleToInstanceProfile", PROFILE, instance_profiles::update),
        row!(write, "RemoveRoleFromInstanceProfile", PROFILE, instance_profiles::update),
        row!(write, "TagInstanceProfile", PROFILE, instance_profiles::update),
        row!(write, "UntagInstanceProfile", PROFILE, instance_profiles::update),
        row!(list, "ListInstanceProfileTags", PROFILE, instance_profiles::list_tags),
        row!(list, "ListInstanceProfiles", "*", instance_profiles::list),

        row!(write, "CreatePolicy", "policy/{PolicyName}", policies::create),
        row!(read, "GetPolicy", POLICY, policies::get),
        row!(list, "ListPolicies", "*", policies::list),
        row!(write, "DeletePolicy", POLICY, policies::delete),
        row!(write, "TagPolicy", POLICY, policies::retag),
        row!(write, "UntagPolicy", POLICY, policies::retag),
        row!(list, "ListPolicyTags", POLICY, policies::list_tags),
        row!(write, "CreatePolicyVersion", POLICY, policies::create_version),
        row!(read, "GetPolicyVersion", POLICY, policies::get_version),
        row!(list, "ListPolicyVersions", POLICY, policies::list_versions),
        row!(write, "SetDefaultPolicyVersion", POLICY, policies::set_default_version),
        row!(write, "DeletePolicyVersion", POLICY, policies::delete_version),
        row!(list, "ListEntitiesForPolicy", POLICY, policies::list_entities),

        row!(write, "CreateOpenIDConnectProvider", "oidc-provider/{Url}", providers::create),
        row!(read, "GetOpenIDConnectProvider", PROVIDER, providers::get),
        row!(read, "ListOpenIDConnectProviders", "*", providers::list),
        row!(write, "DeleteOpenIDConnectProvider", PROVIDER, providers::delete),
        row!(write, "AddClientIDToOpenIDConnectProvider", PROVIDER, providers::update),
        row!(write, "RemoveClientIDFromOpenIDConnectProvider", PROVIDER, providers::update),
        row!(write, "UpdateOpenIDConnectProviderThumbprint", PROVIDER, providers::update),
        row!(write, "TagOpenIDConnectProvider", PROVIDER, providers::update),
        row!(write, "UntagOpenIDConnectProvider", PROVIDER, providers::update),
        row!(list, "ListOpenIDConnectProviderTags", PROVIDER, providers::list_tags),

        row!(list, "SimulatePrincipalPolicy", "{PolicySourceArn}", simulate::simulate).expensive(),
        row!(list, "SimulateCustomPolicy", "*", simulate::simulate).expensive(),
        row!(write, "CreateServiceLinkedRole", "role/{AWSServiceName}", service_linked_roles::create).stored_only("The role has no permissions, and nothing assumes it."),
        row!(write, "DeleteServiceLinkedRole", ROLE, service_linked_roles::delete),
        row!(read, "GetServiceLinkedRoleDeletionStatus", "role/{DeletionTaskId}", service_linked_roles::deletion_status),
    ],
};
