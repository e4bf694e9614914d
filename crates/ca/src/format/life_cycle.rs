//! The persisted encoding of everything that needs the feature `life-cycle`. Tags are never reused.

use super::{persist_enum, persist_struct};
use crate::command::{BeginGeneration, LifeCycleCommand};

persist_enum!(LifeCycleCommand, "command of the life cycle" {
    1 = BeginGeneration(begin);
});

persist_struct! {
    BeginGeneration { backup_made_at, generation, by }
}
