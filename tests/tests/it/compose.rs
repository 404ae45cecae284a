//! Projects on several machines, and beside Docker Compose. The checks are in `clients/sites`.

use crate::sites::check;

#[test]
fn a_project_sees_its_clients_finds_its_paths_and_runs_its_schedule() {
    check("sites/compose.py", "addresses");
}

#[test]
fn slow_no_old_image_returns_to_data_on_which_a_new_image_has_run() {
    check("sites/compose.py", "newer_data");
}

#[test]
fn slow_containers_see_what_they_see_under_docker_compose() {
    check("sites/compose_differential.py", "differential");
}

#[test]
fn slow_a_domain_waits_for_its_application_but_not_for_a_stalled_upload() {
    check("sites/compose.py", "stalled_upload");
}

#[test]
fn slow_a_domain_behind_a_tunnel_does_not_redirect_in_a_loop() {
    check("sites/compose.py", "tunnel");
}
