//! An Express service's two target groups, and the record of its route on the shared balancer.

use quorate_aws::exception::{Exception, Kind};
use quorate_core::ids::ServiceKey;
use quorate_operations::elbv2;
use quorate_operations::project::ADDRESS_IN_USE;
use quorate_resources::elbv2::{Rule, URL_TAG};
use quorate_services_base::request::derived_id;

use super::row::Ingress;
use crate::apps::ingress::{self, Address, Route, certificates, label};
use crate::apps::steps::Steps;

const GROUPS_OF_SERVICE: usize = 2;
/// The address of a service without [`URL_TAG`].
pub(super) const DEFAULT_URL: &str = "https://";

/// Sets up the service's route. Returns the target group that receives traffic, and the idle group. `url` is the value of
/// [`URL_TAG`], and `group` has the parameters for creating a group.
pub(super) fn ensure(
    row: &mut Ingress,
    steps: &mut Steps<'_>,
    key: &ServiceKey,
    url: Option<&str>,
    mut group: elbv2::CreateTargetGroup,
) -> Result<[String; GROUPS_OF_SERVICE], Exception> {
    let address = Address::parse(url.unwrap_or(DEFAULT_URL))
        .filter(|it| !it.has_wildcard())
        .ok_or_else(|| {
            Exception::invalid_parameter(format!(
                "The address ({URL_TAG}) must be http://[HOST][:PORT] or https://[HOST][:PORT]."
            ))
        })?;
    while row.groups.len() < GROUPS_OF_SERVICE {
        let hash = derived_id("", format!("{} {}", steps.cx.request, row.groups.len()));
        group.name = format!("{:.22}{hash:.9}", label(key));
        row.groups.push(ingress::create_group(steps, &group)?);
    }
    // A new deployment first returns the traffic to the last one that completed.
    let state = steps.cx.state;
    let completed = state
        .service(key)
        .and_then(|it| state.revision(it.completed?));
    let serving = completed
        .and_then(|it| it.spec.balancing.targets.first())
        .map(|it| &it.group);
    row.groups.sort_by_key(|it| Some(it) != serving);
    add(row, steps, key, &address, url.is_some()).map_err(|why| match why.kind() {
        Kind::Modeled(ADDRESS_IN_USE) => Exception::invalid_parameter(why.message().to_owned()),
        _ => why,
    })?;
    Ok([0, 1].map(|place| row.groups[place].clone()))
}

/// Whether the service serves HTTPS, and needs a new certificate for that.
pub(super) fn lacks_certificate(row: &Ingress, steps: &Steps<'_>) -> bool {
    !row.certificate.is_empty()
        && certificates::find(&steps.state, steps.cx.now, &row.host).is_none()
}

fn add(
    row: &mut Ingress,
    steps: &mut Steps<'_>,
    key: &ServiceKey,
    given: &Address,
    redirects: bool,
) -> Result<(), Exception> {
    let balancer = ingress::balancer(steps, row.is_private)?;
    let address = given.or_host(&format!("{}.{}", label(key), balancer.data.dns_name));
    if row.url == address.url() && ingress::by_arn::<Rule>(&steps.state, &row.rule).is_some() {
        // A caller who cannot replace the certificate can still deploy.
        if lacks_certificate(row, steps)
            && let Ok((_, Some(new))) = ingress::listen(steps, &balancer, &address)
        {
            row.certificate = new.arn;
            row.owns_certificate = new.is_own;
        }
        return Ok(());
    }
    let principals = steps.principals.clone();
    // A custom name or port can take traffic from other services, so the role's permissions are not enough.
    if given.url() != DEFAULT_URL {
        steps.principals.truncate(1);
    }
    remove(row, steps);
    let route = Route {
        service: key,
        balancer: &balancer,
        address: &address,
        group: &row.groups[0],
        alternate: Some(&row.groups[1]),
        replaces: &[],
        redirects,
    };
    let routed = route.ensure(steps)?;
    steps.principals = principals;
    let certificate = routed.certificate.unwrap_or_default();
    *row = Ingress {
        url: address.url(),
        host: address.host,
        balancer: balancer.data.load_balancer_arn,
        listener: routed.listener,
        rule: routed.rule,
        certificate: certificate.arn,
        owns_certificate: certificate.is_own,
        ..std::mem::take(row)
    };
    Ok(())
}

/// Removes the service's rule, and what only that rule used.
pub(super) fn remove(row: &mut Ingress, steps: &mut Steps<'_>) {
    steps.remove(&elbv2::DeleteRule {
        rule_arn: row.rule.clone(),
    });
    let certificate = std::mem::take(&mut row.certificate);
    let own = std::mem::take(&mut row.owns_certificate).then_some(certificate);
    ingress::release(steps, &row.listener, &row.host, own);
}
