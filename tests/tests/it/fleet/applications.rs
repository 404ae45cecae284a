//! Compares `quorate up` with Docker Compose, and tests `quorate launch`, using real containers. The checks are in `tests/clients/compose`.

use quorate_chaos::cluster::Runtime;
use quorate_tests::engine::{Engine, assert_isolated};
use quorate_tests::harness::{TestCluster, quorate_binary};
use quorate_tests::tools::Operator;

async fn run(script: &str, arguments: &[&str]) {
    assert_isolated();
    let engine = Engine::new("", "").await;
    let cluster = TestCluster::start_enrolled(|options| {
        (options.nodes, options.agents, options.runtime) = (1, 2, Runtime::Docker);
        options.node_arguments = vec!["--healthy-after=2s".to_owned()];
        options.agent_arguments = vec![
            format!("--docker-host={}", engine.host()),
            "--task-network=required".to_owned(),
        ];
    })
    .await;
    let status = Operator::of(&cluster)
        .python_command(script, arguments)
        .env("DOCKER_HOST", engine.host())
        .env("QUORATE", quorate_binary())
        .status();
    assert!(status.is_ok_and(|it| it.success()));
}

#[tokio::test]
async fn slow_generated_files_are_read_as_compose_reads_them() {
    run("compose/differential.py", &[]).await;
}

#[tokio::test]
async fn slow_php_with_mariadb() {
    run("compose/applications.py", &["php"]).await;
}

#[tokio::test]
async fn slow_nginx_python_postgresql_and_redis() {
    run("compose/applications.py", &["shop"]).await;
}

#[tokio::test]
async fn slow_worker_with_a_migration() {
    run("compose/applications.py", &["worker"]).await;
}

#[tokio::test]
async fn slow_files_networks_and_ports() {
    run("compose/features.py", &[]).await;
}

#[tokio::test]
async fn slow_launch_serves_through_changes_and_mistakes() {
    run("compose/launch.py", &[]).await;
}

#[tokio::test]
async fn slow_an_older_project_is_not_updated_at_a_risk() {
    run("compose/older.py", &[]).await;
}

#[tokio::test]
async fn slow_habits_domains_and_moving_data_in() {
    run("compose/habits.py", &[]).await;
}
