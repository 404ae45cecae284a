//! AWS Certificate Manager: certificates for listeners, imported, or issued by the cluster's CA or an ACME directory.

mod certificates;
pub mod issuance;
pub mod rows;
mod types;
pub mod validation;

use quorate_aws::arn;
use quorate_aws::codec::Protocol;
use quorate_aws::exception::Kind;
use quorate_services_base::access::{Need, by_template};
use quorate_services_base::context::Context;
use quorate_services_base::operation::{Operation, ServiceDefinition, embedded_model};
use quorate_services_base::typed::operation;
use serde_json::{Map, Value};

pub use self::rows::ProxyCertificate;
pub use self::rows::in_use;

const NAME: &str = "acm";

#[rustfmt::skip]
pub static SERVICE: ServiceDefinition = ServiceDefinition {
    name: NAME,
    signing_name: NAME,
    protocol: Protocol::Json { target_prefix: "CertificateManager" },
    model: embedded_model!(Kind::VALIDATION),
    needs,
    operations: &[
        operation!(NAME, write, "ImportCertificate", "{CertificateArn}", certificates::import),
        operation!(NAME, write, "RequestCertificate", "*", certificates::request),
        operation!(NAME, read, "DescribeCertificate", "{CertificateArn}", certificates::describe),
        operation!(NAME, read, "GetCertificate", "{CertificateArn}", certificates::get),
        operation!(NAME, list, "ListCertificates", "*", certificates::list).point_in_time(),
        operation!(NAME, write, "DeleteCertificate", "{CertificateArn}", certificates::delete),
        operation!(NAME, write, "AddTagsToCertificate", "{CertificateArn}", certificates::add_tags),
        operation!(NAME, write, "RemoveTagsFromCertificate", "{CertificateArn}", certificates::remove_tags),
        operation!(NAME, list_tags, "ListTagsForCertificate", "{CertificateArn}", rows::find_tagged),
    ],
};

/// An import without an ARN creates a certificate.
fn needs(cx: &Context<'_>, operation: &Operation, input: &Map<String, Value>) -> Vec<Need> {
    if operation.name == "ImportCertificate" && !input.contains_key("CertificateArn") {
        let new = arn::regional(cx.arn_scope, NAME, "certificate/*");
        return vec![Need::new(operation.action(), new)];
    }
    by_template(cx, operation, input)
}
