//! The settings that only one keyspace knows.

use std::any::Any;
use std::fmt::Debug;

/// One value for each type of settings. A type that was never set has its default.
#[derive(Debug, Default)]
pub struct KeyspaceSettings(Vec<Box<dyn Value>>);

trait Value: Any + Debug + Send + Sync {
    fn duplicate(&self) -> Box<dyn Value>;
}

impl KeyspaceSettings {
    /// The settings of a type.
    pub fn get<T: Any + Clone + Default>(&self) -> T {
        self.0.iter().find_map(|it| <dyn Any>::downcast_ref(&**it)).cloned().unwrap_or_default()
    }

    /// Changes the settings of a type.
    pub fn change<T: Any + Clone + Debug + Default + Send + Sync>(
        &mut self,
        change: impl FnOnce(&mut T),
    ) {
        let mut value = self.get();
        change(&mut value);
        self.0.retain(|it| !<dyn Any>::is::<T>(&**it));
        self.0.push(Box::new(value));
    }
}

impl Clone for KeyspaceSettings {
    fn clone(&self) -> Self {
        KeyspaceSettings(self.0.iter().map(|it| Value::duplicate(&**it)).collect())
    }
}

impl<T: Any + Clone + Debug + Send + Sync> Value for T {
    fn duplicate(&self) -> Box<dyn Value> {
        Box::new(self.clone())
    }
}
