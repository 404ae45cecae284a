//! Runs the checks in `clients/proxy.py` and `clients/route53.py`. The proxy checks need more control over sockets than an HTTP
//! library offers.

use super::*;

async fn check(name: &str) {
    run("proxy.py", name).await;
}

async fn run(script: &str, name: &str) {
    let cluster =
        TestCluster::start_enrolled(|options| (options.nodes, options.agents) = (1, 1)).await;
    balancer(&cluster.any(), "first", json!({})).await;
    assert_eq!(Operator::of(&cluster).python(script, &[name]).trim(), "ok");
}

#[tokio::test]
async fn generated_requests_and_responses_arrive_as_they_do_without_the_proxy() {
    check("differential").await;
}

#[tokio::test]
async fn balancers_on_one_port_are_chosen_by_sni_and_host() {
    check("shared_ports").await;
}

#[tokio::test]
async fn stalled_clients_and_silent_http2_streams_time_out() {
    check("timeouts").await;
}

#[tokio::test]
async fn targets_that_close_early_have_old_tls_or_are_all_unhealthy_still_serve() {
    check("difficult_targets").await;
}

#[tokio::test]
async fn a_close_and_a_reset_arrive_as_such_and_a_full_flow_table_evicts() {
    check("tcp_and_udp").await;
}

#[tokio::test]
async fn slow_keepalives_keep_a_quiet_connection_open() {
    check("keepalives").await;
}

#[tokio::test]
async fn early_responses_arrive_and_cut_messages_do_not_pass_for_whole() {
    check("message_ends").await;
}

#[tokio::test]
async fn hosted_zones_are_served_and_bad_changes_leave_them_as_they_were() {
    run("route53.py", "zones").await;
}

#[tokio::test]
async fn dns_records_choose_the_balancer_and_a_taken_name_is_refused() {
    run("route53.py", "balancers").await;
}

#[tokio::test]
async fn pipelined_requests_arrive_wherever_the_client_pauses() {
    check("pauses").await;
}
