//! DescribeImages: placeholders for the machine images that ECS stacks look up. No machine is started from an image.

use quorate_aws::exception::Exception;
use quorate_aws::input::check_at_most;
use quorate_aws::paging::Paging;
use quorate_services_base::context::Context;

use super::filter::{Filters, Paths};
use super::resource::page;
use super::types::*;

/// The image of every machine, which SSM's public parameters also return.
pub(super) const PLACEHOLDER: &str = "ami-00000000000000000";
/// The account that publishes the ECS-optimized images.
const OWNER: &str = "591542846629";
/// One name for each family of ECS-optimized images.
const NAMES: [&str; 10] = [
    "al2023-ami-ecs-hvm-2023.0.20250101-kernel-6.1-x86_64",
    "al2023-ami-ecs-hvm-2023.0.20250101-kernel-6.1-arm64",
    "al2023-ami-ecs-gpu-hvm-2023.0.20250101-kernel-6.1-x86_64-ebs",
    "amzn2-ami-ecs-hvm-2.0.20250101-x86_64-ebs",
    "amzn2-ami-ecs-hvm-2.0.20250101-arm64-ebs",
    "amzn2-ami-ecs-gpu-hvm-2.0.20250101-x86_64-ebs",
    "amzn2-ami-ecs-kernel-5.10-hvm-2.0.20250101-x86_64-ebs",
    "amzn-ami-2018.03.20250101-amazon-ecs-optimized",
    "bottlerocket-aws-ecs-2-x86_64-v1.0.0-00000000",
    "bottlerocket-aws-ecs-2-aarch64-v1.0.0-00000000",
];

#[rustfmt::skip]
const FILTERS: Paths = &[
    ("name", "Name"), ("image-id", "ImageId"), ("architecture", "Architecture"), ("owner-alias", "ImageOwnerAlias"), ("owner-id", "OwnerId"),
    ("virtualization-type", "VirtualizationType"), ("root-device-type", "RootDeviceType"), ("root-device-name", "RootDeviceName"), ("state", "State"),
    ("image-type", "ImageType"), ("is-public", "Public"), ("hypervisor", "Hypervisor"), ("description", "Description"),
];

fn image(image_id: String, name: &str) -> Image {
    let is_arm = name.contains("arm64") || name.contains("aarch64");
    Image {
        image_id,
        name: name.to_owned(),
        description: "A placeholder. Quorate starts no machine from this image.".to_owned(),
        architecture: if is_arm { "arm64" } else { "x86_64" }.to_owned(),
        creation_date: "2025-01-01T00:00:00.000Z".to_owned(),
        hypervisor: "xen".to_owned(),
        image_owner_alias: "amazon".to_owned(),
        image_type: "machine".to_owned(),
        owner_id: OWNER.to_owned(),
        public: true,
        root_device_name: "/dev/xvda".to_owned(),
        root_device_type: "ebs".to_owned(),
        state: "available".to_owned(),
        virtualization_type: "hvm".to_owned(),
    }
}

/// Any id that a request names exists, because stacks contain the ids of images in AWS.
pub(super) fn describe(
    _: &Context<'_>,
    request: DescribeImagesRequest,
    paging: &Paging,
) -> Result<DescribeImagesResult, Exception> {
    check_at_most("ImageIds", &request.image_ids, 200)?;
    // No image is deprecated or disabled, and everybody may use every image.
    let _ = (
        request.include_deprecated,
        request.include_disabled,
        request.executable_users,
    );
    let mut all = Vec::from_iter(
        NAMES
            .iter()
            .zip(0..)
            .map(|(name, number)| image(format!("ami-{number:017}"), name)),
    );
    if !request.image_ids.is_empty() {
        all.retain(|it| request.image_ids.contains(&it.image_id));
        for id in request.image_ids {
            if all.iter().all(|it| it.image_id != id) {
                all.push(image(id, "quorate-placeholder"));
            }
        }
        all.sort_by(|one, other| one.image_id.cmp(&other.image_id));
    }
    all.retain(|_| {
        request.owners.is_empty()
            || request
                .owners
                .iter()
                .any(|it| it == "amazon" || it == OWNER)
    });
    let page = page(
        &Filters::of(&request.filters, FILTERS)?,
        paging,
        all.into_iter().map(|it| (it.image_id.clone(), it)),
    )?;
    Ok(DescribeImagesResult {
        images: page.items,
        next_token: page.next_token,
    })
}
