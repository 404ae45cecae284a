//! Amazon ECR: repositories, images and their policies. The server's `registry` serves the OCI distribution API from the same records.

pub mod access;
pub mod images;
pub mod lifecycle;
pub mod manifest;
pub mod names;
mod policies;
pub mod push;
mod repositories;
pub mod settings;
pub mod summaries;
mod types;
pub mod usage;

use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::operation::{Handler, Operation, ServiceDefinition, embedded_model};
pub use quorate_services_base::shared_rows::image_rows as rows;
use quorate_services_base::typed::operation;

const NAME: &str = "ecr";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "AmazonEC2ContainerRegistry_V20150921" },
    model: embedded_model!(Kind::InvalidParameter),
    needs: access::needs,
    operations: &[
        operation!(NAME, write, "CreateRepository", "repository/{repositoryName}", repositories::create),
        operation!(NAME, list, "DescribeRepositories", "repository/{repositoryNames}", repositories::describe),
        operation!(NAME, write, "DeleteRepository", "repository/{repositoryName}", repositories::delete),
        operation!(NAME, write, "PutImageTagMutability", "repository/{repositoryName}", repositories::put_mutability),
        operation!(NAME, write, "PutImageScanningConfiguration", "repository/{repositoryName}", repositories::put_scanning).stored_only("No image is scanned."),
        operation!(NAME, write, "SetRepositoryPolicy", "repository/{repositoryName}", policies::set),
        operation!(NAME, read, "GetRepositoryPolicy", "repository/{repositoryName}", policies::get),
        operation!(NAME, write, "DeleteRepositoryPolicy", "repository/{repositoryName}", policies::delete),
        operation!(NAME, write, "PutLifecyclePolicy", "repository/{repositoryName}", policies::put_lifecycle),
        operation!(NAME, read, "GetLifecyclePolicy", "repository/{repositoryName}", policies::get_lifecycle),
        operation!(NAME, write, "DeleteLifecyclePolicy", "repository/{repositoryName}", policies::delete_lifecycle),
        operation!(NAME, write, "StartLifecyclePolicyPreview", "repository/{repositoryName}", policies::start_preview),
        operation!(NAME, list, "GetLifecyclePolicyPreview", "repository/{repositoryName}", policies::get_preview),
        operation!(NAME, list, "DescribeImages", "repository/{repositoryName}", images::describe),
        operation!(NAME, list, "ListImages", "repository/{repositoryName}", images::list),
        operation!(NAME, write, "BatchDeleteImage", "repository/{repositoryName}", images::batch_delete),
        operation!(NAME, read, "BatchCheckLayerAvailability", "repository/{repositoryName}", images::check_layers),
        operation!(NAME, tag, "TagResource", "{resourceArn}", repositories::find_tagged),
        operation!(NAME, untag, "UntagResource", "{resourceArn}", repositories::find_tagged),
        operation!(NAME, list_tags, "ListTagsForResource", "{resourceArn}", repositories::find_tagged),
        operation!(NAME, read, "GetAuthorizationToken", "*", settings::authorization_token).audited(true),
        operation!(NAME, read, "DescribeRegistry", "*", settings::describe),
        operation!(NAME, write, "PutReplicationConfiguration", "*", settings::put_replication).stored_only("No image is copied to another registry."),
        operation!(NAME, read, "GetRegistryScanningConfiguration", "*", settings::get_scanning),
        operation!(NAME, write, "PutRegistryScanningConfiguration", "*", settings::put_scanning).stored_only("No image is scanned."),
        Operation::new(NAME, || &SERVICE, "BatchGetImage", "repository/{repositoryName}", Handler::Manifests),
        Operation::new(NAME, || &SERVICE, "PutImage", "repository/{repositoryName}", Handler::Manifests).audited(true),
    ],
};
