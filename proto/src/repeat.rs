//! `Assignment.repeats_previous`: sending a task definition once for a run of tasks that share it.

use crate::agent::{Assignment, Container};

impl Assignment {
    /// Leaves out the definition if `previous` has the same one, and says whether it did.
    pub fn abbreviate(&mut self, previous: &Self) -> bool {
        let mut pairs = self.containers.iter().zip(&previous.containers);
        let is_same = self.options_json == previous.options_json
            && self.containers.len() == previous.containers.len()
            && pairs.all(|(mine, theirs)| *mine == with_own_parts(theirs.clone(), mine));
        if is_same {
            self.repeats_previous = true;
            self.options_json.clear();
            for container in &mut self.containers {
                *container = with_own_parts(Container::default(), container);
            }
        }
        is_same
    }

    /// Undoes [`Self::abbreviate`].
    pub fn expand(&mut self, previous: &Self) {
        self.repeats_previous = false;
        self.options_json.clone_from(&previous.options_json);
        for (mine, theirs) in self.containers.iter_mut().zip(&previous.containers) {
            *mine = with_own_parts(theirs.clone(), mine);
        }
    }
}

/// `shared` with the members that differ between tasks taken from `own`.
fn with_own_parts(shared: Container, own: &Container) -> Container {
    Container {
        ports: own.ports.clone(),
        container_arn: own.container_arn.clone(),
        ..shared
    }
}
