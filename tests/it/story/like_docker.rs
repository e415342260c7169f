//! One Compose stack runs under the real Docker and under muster. `tests/links/like_docker.py` has the observations.

#[test]
fn every_observed_difference_is_in_the_manual() {
    super::links::run_beside_docker("like docker", "like_docker.py");
}
