//! The experiment `application`, which fails by itself on a failed request, a lost row or a needless restart.

use serde_json::Value;

use super::Ground;

#[test]
fn the_application_stays_up_and_keeps_its_rows() {
    let ground = Ground::new();
    println!("{}", ground.ends(0, "run application"));
    let verdict: Value = serde_json::from_str(&ground.read("chaos-application/verdict.json"))
        .expect("the verdict is JSON");
    let phases = verdict["phases"].as_array().expect("it has phases");
    assert_eq!(phases.len(), 8);
    for phase in phases {
        assert!(
            phase["writes"]["sent"].as_u64() > phase["writes"]["failed"].as_u64(),
            "{phase}"
        );
    }
    assert_eq!(ground.leftovers(), [""; 0]);
}
