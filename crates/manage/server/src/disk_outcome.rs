//! The outcome of a format or wipe that a stop of the service interrupted.

/// How far the task has come.
#[derive(serde::Deserialize, serde::Serialize)]
pub(crate) enum Goal {
    DiskWorkStarted,
    DiskWorkFinished,
}

pub(crate) fn resume_tasks(tasks: &tasks::Tasks) {
    tasks.resume(|goal, _| {
        Box::pin(std::future::ready(match goal {
            Goal::DiskWorkFinished => Ok(()),
            Goal::DiskWorkStarted => Err(tasks::interrupted()
                .detail("the disk may be partly or fully erased")
                .next("find the disk with `sanctum disk list`, then repeat the command")),
        }))
    });
}
