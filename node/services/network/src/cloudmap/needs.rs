//! The resources and condition keys of Cloud Map's operations.

use quorate_core::network::rows::{NAMESPACE, SERVICE};
use quorate_resources::cloudmap;
use quorate_services_base::access::{Need, each_named, texts, values_at};
use quorate_services_base::context::Context;
use quorate_services_base::operation::Operation;
use quorate_services_base::request::Given as _;
use serde_json::{Map, Value};

use super::rows;

pub(super) fn of(cx: &Context<'_>, operation: &Operation, input: &Map<String, Value>) -> Vec<Need> {
    let need = |kind: &str, given: &str| {
        let key = rows::key_of(cx, kind, given);
        let tags = cx.state.table().get(&key).map(|row| &row.value.tags);
        Need::new(operation.action(), rows::arn_of(cx, &key)).tagged(tags)
    };
    let member = |name| texts(input, name).next().unwrap_or_default();
    let (mut needs, keys) = match operation.name {
        "CreateService" => {
            let given = ["NamespaceId", "DnsConfig.NamespaceId"].map(|path| values_at(input, path));
            let given = given.iter().flatten().find(|id| !id.is_empty());
            let namespace = need(NAMESPACE, given.map_or("", String::as_str));
            let keys = vec![("NamespaceArn", namespace.resource.clone())];
            (vec![namespace, need(SERVICE, "*")], keys)
        }
        // The handler takes names in any case, and a namespace's id or ARN.
        "DiscoverInstances" => {
            let given = (member("NamespaceName"), member("ServiceName"));
            let namespace = rows::find_namespace(cx, given.0).ok();
            let service = namespace
                .as_ref()
                .and_then(|it| rows::service_named(cx, &it.key, given.1));
            let each = [
                (
                    NAMESPACE,
                    "NamespaceName",
                    namespace.map(|it| (it.key.id, it.data.name)),
                    given.0,
                ),
                (
                    SERVICE,
                    "ServiceName",
                    service.map(|it| (it.key.id, it.data.name)),
                    given.1,
                ),
            ];
            each.into_iter()
                .map(|(kind, key, found, given)| {
                    let (id, name) = found.unwrap_or_else(|| ("*".to_owned(), given.to_owned()));
                    (need(kind, &id), (key, name))
                })
                .unzip()
        }
        "GetOperation" => {
            let found = cx
                .state
                .table()
                .read::<cloudmap::Operation>(member("OperationId"));
            let targets = found.map(|it| it.targets).unwrap_or_default();
            let service = rows::find_service(cx, targets.service.or_empty()).ok();
            let namespace = targets.namespace.or(service.map(|it| it.data.namespace_id));
            (
                vec![need(NAMESPACE, namespace.as_deref().unwrap_or("*"))],
                Vec::new(),
            )
        }
        _ => {
            let needs = each_named(operation, input, "", |_, given| {
                need(rows::kind_of(given), given)
            });
            let key = input
                .contains_key("ServiceId")
                .then(|| ("ServiceArn", needs[0].resource.clone()));
            (needs, key.into_iter().collect())
        }
    };
    for need in &mut needs {
        for (key, value) in &keys {
            need.keys.add(format!("servicediscovery:{key}"), value);
        }
    }
    needs
}
