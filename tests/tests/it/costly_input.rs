//! Generated expressions, patterns and Compose files are answered or refused within a cap on memory and processor time.

use quorate_tests::harness::{TestCluster, quorate_binary};
use quorate_tests::tools::Operator;

#[tokio::test]
async fn generated_input_is_answered_or_refused_within_its_cap() {
    let cluster = TestCluster::start(|options| (options.nodes, options.agents) = (1, 0)).await;
    let node = cluster.members()[0].process.expect("the node runs");
    let seed = std::env::var("PROPTEST_RNG_SEED").unwrap_or_else(|_| "1".to_owned());
    let binary = quorate_binary().display().to_string();
    let printed =
        Operator::of(&cluster).python("costly_input.py", &[&seed, &node.pid.to_string(), &binary]);
    println!("{printed}");
    assert_eq!(cluster.living_nodes().count(), 1);
}
