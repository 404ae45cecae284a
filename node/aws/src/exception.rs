//! The errors that API callers get. One table lists the exceptions of the ECS model, and the exceptions that AWS returns before a
//! request reaches its operation. Each message that clients match on has a constructor here, so that it is written only once.

use std::borrow::Cow;
use std::fmt;

use bytes::Bytes;
use quorate_resources::reason::ErrorReason;
use serde_json::json;

macro_rules! kinds {
    ($($variant:ident = $name:literal, $status:literal, $doc:literal;)*) => {
        /// The kind of an exception: its name on the wire and its HTTP status.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
        pub enum Kind {
            $(#[doc = $doc] $variant,)*
            /// An error of another service's model, by its code. Its status is 400.
            Modeled(&'static str),
        }

        impl Kind {
            /// All kinds, in the table's order.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// The name that `__type` carries.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* Self::Modeled(code) => code }
            }

            /// The HTTP status of the answer.
            pub const fn status(self) -> u16 {
                match self { $(Self::$variant => $status,)* Self::Modeled(_) => 400 }
            }
        }
    };
}

kinds! {
    // Exceptions of the ECS model.
    AccessDenied = "AccessDeniedException", 400, "The principal may not do this.";
    AttributeLimitExceeded = "AttributeLimitExceededException", 400, "More than ten custom attributes on one resource.";
    Blocked = "BlockedException", 400, "The account is blocked.";
    Client = "ClientException", 400, "A mistake by the caller that has no more specific exception.";
    ClusterContainsCapacityProvider = "ClusterContainsCapacityProviderException", 400, "The cluster still has capacity providers.";
    ClusterContainsContainerInstances = "ClusterContainsContainerInstancesException", 400, "The cluster still has container instances.";
    ClusterContainsServices = "ClusterContainsServicesException", 400, "The cluster still has services.";
    ClusterContainsTasks = "ClusterContainsTasksException", 400, "The cluster still has tasks.";
    ClusterNotFound = "ClusterNotFoundException", 400, "There is no such cluster, or it is inactive.";
    Conflict = "ConflictException", 400, "A client token was used before with another input.";
    DaemonNotActive = "DaemonNotActiveException", 400, "The daemon is not active.";
    DaemonNotFound = "DaemonNotFoundException", 400, "There is no such daemon.";
    GatewayNotFound = "GatewayNotFoundException", 400, "There is no such gateway.";
    InvalidParameter = "InvalidParameterException", 400, "A parameter's value is not valid here.";
    LimitExceeded = "LimitExceededException", 400, "A limit of the resource is reached.";
    MissingVersion = "MissingVersionException", 400, "The agent's version is not known.";
    NamespaceNotFound = "NamespaceNotFoundException", 400, "There is no such namespace.";
    NoUpdateAvailable = "NoUpdateAvailableException", 400, "The agent has no newer version.";
    PlatformTaskDefinitionIncompatibility = "PlatformTaskDefinitionIncompatibilityException", 400, "The platform lacks what the definition asks for.";
    PlatformUnknown = "PlatformUnknownException", 400, "There is no such platform version.";
    ResourceInUse = "ResourceInUseException", 400, "The resource is in use.";
    ResourceNotFound = "ResourceNotFoundException", 400, "There is no such resource.";
    Server = "ServerException", 500, "Our fault, or no quorum in time: the caller may try again.";
    ServiceDeploymentNotFound = "ServiceDeploymentNotFoundException", 400, "There is no such service deployment.";
    ServiceNotActive = "ServiceNotActiveException", 400, "The service is not active.";
    ServiceNotFound = "ServiceNotFoundException", 400, "There is no such service.";
    TargetNotConnected = "TargetNotConnectedException", 400, "The container cannot be reached for a command.";
    TargetNotFound = "TargetNotFoundException", 400, "There is no such target of an attribute.";
    TaskSetNotFound = "TaskSetNotFoundException", 400, "There is no such task set.";
    UnsupportedFeature = "UnsupportedFeatureException", 400, "The operation or feature is not offered here.";
    UpdateInProgress = "UpdateInProgressException", 400, "Another update is still under way.";
    // Exceptions that only Quorate has.
    EventsGone = "EventsGoneException", 410, "This node no longer has the events after the cursor.";
    // Exceptions of EC2, with EC2's style of names.
    InstanceIdNotFound = "InvalidInstanceID.NotFound", 400, "There is no such machine.";
    NetworkInterfaceNotFound = "InvalidNetworkInterfaceID.NotFound", 400, "There is no such network interface.";
    // Exceptions that are returned before a request reaches its operation.
    ExpiredToken = "ExpiredTokenException", 403, "The temporary credentials have expired.";
    IncompleteSignature = "IncompleteSignatureException", 400, "The signature's parts are missing or malformed.";
    InvalidSignature = "InvalidSignatureException", 400, "The signature does not fit the request, or its time is past.";
    MissingAuthenticationToken = "MissingAuthenticationTokenException", 400, "The request is not signed.";
    RequestEntityTooLarge = "RequestEntityTooLargeException", 413, "The body or the header block is over its limit.";
    RequestTimeout = "RequestTimeoutException", 408, "The body did not arrive in time. SDKs retry the call.";
    Serialization = "SerializationException", 400, "The body is not JSON, or a member has another type than the model says.";
    Throttling = "ThrottlingException", 400, "Too many calls at once.";
    UnknownOperation = "UnknownOperationException", 400, "The service has no such operation.";
    UnrecognizedClient = "UnrecognizedClientException", 400, "The access key is not known.";
}

impl Kind {
    /// The error with which services other than ECS reject input that violates their model.
    pub const VALIDATION: Self = Self::Modeled("ValidationException");
}

/// An error response to an API call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub struct Exception {
    kind: Kind,
    message: Cow<'static, str>,
    resource_ids: Vec<String>,
    reason: Option<ErrorReason>,
}

impl fmt::Display for Exception {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.name(), self.message)
    }
}

impl Exception {
    /// An exception of `kind` with `message` for a person to read.
    pub fn new(kind: Kind, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            kind,
            message: message.into(),
            resource_ids: Vec::new(),
            reason: None,
        }
    }

    /// A parameter's value is not valid here.
    pub fn invalid_parameter(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Kind::InvalidParameter, message)
    }

    /// A mistake by the caller that has no more specific exception.
    pub fn client(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Kind::Client, message)
    }

    /// A server fault or a timeout. The outcome may be unknown, and a retry with the same client token is safe.
    pub fn server(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(Kind::Server, message)
    }

    /// The node is overloaded. SDKs back off and retry.
    pub fn throttled() -> Self {
        Self::new(Kind::Throttling, "Rate exceeded")
    }

    /// A client token was reused with different input. `resource_ids` are the resources that its first use created.
    pub fn conflict(message: impl Into<Cow<'static, str>>, resource_ids: Vec<String>) -> Self {
        Self {
            kind: Kind::Conflict,
            message: message.into(),
            resource_ids,
            reason: None,
        }
    }

    /// An operation of the model that this control plane does not offer.
    pub fn unsupported(operation: &str) -> Self {
        Self::new(
            Kind::UnsupportedFeature,
            format!("{operation} is not supported by Quorate."),
        )
    }

    /// A name that is not in the service's model.
    pub fn unknown_operation(operation: &str) -> Self {
        Self::new(
            Kind::UnknownOperation,
            format!("The operation {operation} is not known."),
        )
    }

    /// A single-object call named a cluster that does not exist.
    pub fn cluster_not_found() -> Self {
        Self::new(Kind::ClusterNotFound, "Cluster not found.")
    }

    /// A write named a cluster that was deleted.
    pub fn cluster_inactive() -> Self {
        Self::new(
            Kind::ClusterNotFound,
            "The referenced cluster was inactive.",
        )
    }

    /// A call named a service that does not exist.
    pub fn service_not_found() -> Self {
        Self::new(Kind::ServiceNotFound, "Service not found.")
    }

    /// A single-object call named a task that does not exist.
    pub fn task_not_found() -> Self {
        Self::invalid_parameter("The referenced task was not found.").because(ErrorReason::NotFound)
    }

    /// `DescribeTaskDefinition` found nothing.
    pub fn task_definition_not_found() -> Self {
        Self::client("Unable to describe task definition.").because(ErrorReason::NotFound)
    }

    /// A task was to be started in a cluster without a single container instance.
    pub fn no_container_instances() -> Self {
        Self::invalid_parameter("No Container Instances were found in your cluster.")
    }

    /// The exception's kind.
    pub fn kind(&self) -> Kind {
        self.kind
    }

    /// The text for a person.
    pub fn message(&self) -> &str {
        &self.message
    }

    /// The HTTP status of the answer.
    pub fn status(&self) -> u16 {
        self.kind.status()
    }

    /// Adds the code on which a program can branch.
    #[must_use]
    pub fn because(self, reason: ErrorReason) -> Self {
        Self {
            reason: Some(reason),
            ..self
        }
    }

    /// See [`Self::because`].
    pub fn reason(&self) -> Option<ErrorReason> {
        self.reason
    }

    /// The AWS JSON form: `{"__type": ..., "message": ...}`, with `resourceIds` where the model has it, and with the reason's code.
    pub fn render(&self) -> Bytes {
        let mut body = json!({ "__type": self.kind.name(), "message": self.message });
        if self.kind == Kind::Conflict {
            body["resourceIds"] = json!(self.resource_ids);
        }
        if let Some(reason) = self.reason {
            body[ErrorReason::MEMBER] = reason.as_str().into();
        }
        Bytes::from(body.to_string())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use serde_json::Value;

    use super::*;

    #[test]
    fn an_exception_renders_as_aws_json() {
        let body: Value = serde_json::from_slice(&Exception::cluster_not_found().render()).unwrap();
        assert_eq!(
            body,
            json!({ "__type": "ClusterNotFoundException", "message": "Cluster not found." })
        );
    }

    #[test]
    fn only_a_conflict_names_resources() {
        let conflict = Exception::conflict("used before", vec!["arn:aws:ecs:r:1:task/c/t".into()]);
        let body: Value = serde_json::from_slice(&conflict.render()).unwrap();
        assert_eq!(body["resourceIds"], json!(["arn:aws:ecs:r:1:task/c/t"]));
        let other: Value = serde_json::from_slice(&Exception::client("no").render()).unwrap();
        assert_eq!(other.get("resourceIds"), None);
    }

    #[test]
    fn only_our_own_faults_are_5xx() {
        let server: Vec<_> = Kind::ALL
            .iter()
            .filter(|kind| kind.status() >= 500)
            .collect();
        assert_eq!(server, [&Kind::Server]);
    }
}
