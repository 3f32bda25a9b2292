//! The supervisor's side of [remote control](crate::up::control).

use super::{NAMESRV, SHUTDOWN_TIMEOUT, Supervisor};
use crate::up::child::AfterExit;
use crate::up::control::{Action, Change, Command, NodeProcess};

impl Supervisor {
    /// Carries out a command, unless it is out of date.
    pub(super) fn on_command(&mut self, command: &Command) {
        let Command { node, action, generation, .. } = *command;
        let Some(index) = self.nodes().nth(node) else { return };
        let child = &mut self.children[index];
        if generation != child.generation || !action.applies_to(child.state()) {
            return;
        }
        child.generation += 1;
        self.announce(index, Some(action));
        self.report(&format!("demo: {} {}", action.name(), self.name(index)));
        let deadline = self.now() + SHUTDOWN_TIMEOUT;
        let child = &mut self.children[index];
        match action {
            Action::Kill => {
                child.after_exit = Some(AfterExit::StayDown);
                child.kill();
            }
            Action::Pause => child.pause(),
            Action::Resume => child.resume(),
            Action::Restart => {
                child.after_exit = Some(AfterExit::Start);
                child.kill_at = Some(deadline);
                child.terminate();
            }
            Action::Start => self.restart(index),
        }
        self.publish_nodes();
    }

    /// Handles the exit of a node that a command has stopped.
    pub(super) fn on_requested_exit(&mut self, index: usize, after_exit: AfterExit) {
        match after_exit {
            AfterExit::Start => self.restart(index),
            AfterExit::StayDown => {
                self.warn(&format!("{} is down until you start it on the demo page", self.name(index)));
            }
        }
    }

    /// Tells the controller about a change to the child at `index`, if it is a node.
    pub(super) fn announce(&self, index: usize, action: Option<Action>) {
        if self.nodes().contains(&index) {
            let (at, was_leader) = (self.now(), self.is_leader(index));
            // This fails if there is no controller.
            let _ =
                self.control.changes.try_send(Change { at, node: index - (NAMESRV + 1), action, was_leader });
        }
    }

    /// Tells the controller the state of every node's process.
    pub(super) fn publish_nodes(&self) {
        let nodes = self.children[self.nodes()].iter().map(|child| NodeProcess {
            state: child.state(),
            pid: child.pid(),
            will_restart: child.restart_at.is_some(),
            generation: child.generation,
        });
        self.control.nodes.send_replace(nodes.collect());
    }
}
