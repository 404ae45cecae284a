//! The checks of `clients/proxy.py`, which needs sockets that no HTTP library gives.

use super::*;

async fn check(name: &str) {
    let cluster =
        TestCluster::start_enrolled(|options| (options.nodes, options.agents) = (1, 1)).await;
    balancer(&cluster.any(), "first", json!({})).await;
    assert_eq!(
        Operator::of(&cluster).python("proxy.py", &[name]).trim(),
        "ok"
    );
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
