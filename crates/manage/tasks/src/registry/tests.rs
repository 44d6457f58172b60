//! Tests of the task runner and its records.

use std::path::Path;

use api::task::ObjectType;
use api::{Result, problem};

use super::*;

const BOUND: Duration = Duration::from_secs(60);

fn open(directory: Option<&Path>) -> Tasks {
    let events = events::Store::in_memory(events::Options::default());
    Tasks::open(directory.map(Path::to_owned), events, Box::new(|| 7))
}

fn new() -> NewTask {
    let objects = [ObjectType::Device.named("a")];
    NewTask::new("anna", TaskKind::Create, objects, "create a".into()).alert("task-failed", "a")
}

async fn until_cancelled(running: Running) -> Result<()> {
    running.cancelled().await;
    Err(problem!(Cancelled, "canceled"))
}

#[tokio::test]
async fn a_finished_task_and_its_number_survive_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let tasks = open(Some(directory.path()));
    let task = tasks.spawn(new(), |running| async move {
        assert!(running.step("zeroing") && running.progress(50, 100));
        running.conclude("created a");
        Ok(())
    });
    let ended = tasks.join(task.unwrap().id, BOUND).await.unwrap();
    assert_eq!(
        (ended.state, ended.generation, ended.done),
        (TaskState::Done, Some(7), 100)
    );
    assert_eq!(
        (ended.steps.len(), ended.result.as_deref()),
        (1, Some("created a"))
    );
    let tasks = open(Some(directory.path()));
    assert_eq!(tasks.list(), [ended]);
    assert_eq!(tasks.spawn(new(), |_| async { Ok(()) }).unwrap().id, 2);
}

#[tokio::test]
async fn an_interrupted_task_ends_as_its_goal_says() {
    let directory = tempfile::tempdir().unwrap();
    let stored = include_str!("record-1.json");
    let without_goal = stored
        .replace(r#""goal":"mail""#, r#""goal":null"#)
        .replace(r#""id":7"#, r#""id":8"#);
    for (name, text) in [
        ("7.json", stored),
        ("8.json", &without_goal),
        ("9.json", ""),
    ] {
        std::fs::write(directory.path().join(name), text).unwrap();
    }
    let tasks = open(Some(directory.path()));
    tasks.resume(|goal: String, _| {
        assert_eq!(goal, "mail");
        Box::pin(async { Ok(()) })
    });
    tasks.fail_interrupted();
    assert_eq!(tasks.join(7, BOUND).await.unwrap().state, TaskState::Done);
    assert_eq!(
        tasks.join(8, BOUND).await.unwrap().problem,
        Some(interrupted())
    );
    assert_eq!(tasks.join(9, BOUND).await.unwrap().state, TaskState::Failed);
    assert_eq!(open(Some(directory.path())).list(), tasks.list());
}

#[tokio::test]
async fn a_stop_during_the_check_keeps_the_goal_for_the_next_start() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(
        directory.path().join("7.json"),
        include_str!("record-1.json"),
    )
    .unwrap();
    let tasks = open(Some(directory.path()));
    tasks.resume(|_: String, _| Box::pin(std::future::pending()));
    tasks.close().await;
    tasks.0.store.flush().await;
    let tasks = open(Some(directory.path()));
    tasks.resume(|_: String, _| Box::pin(async { Ok(()) }));
    tasks.fail_interrupted();
    assert_eq!(tasks.join(7, BOUND).await.unwrap().state, TaskState::Done);
}

#[tokio::test]
async fn a_panic_fails_the_task_with_an_event_and_a_cancellation_has_none() {
    let tasks = open(None);
    let cancelled = tasks.spawn(new(), until_cancelled).unwrap();
    tasks.cancel(cancelled.id).unwrap();
    assert_eq!(
        tasks.join(cancelled.id, BOUND).await.unwrap().state,
        TaskState::Cancelled
    );
    let panicked = tasks.spawn(new(), |_| async { panic!("planted") }).unwrap();
    assert_eq!(
        tasks.join(panicked.id, BOUND).await.unwrap().state,
        TaskState::Failed
    );
    let events = tasks.0.events.query(&events::Filter::default());
    assert_eq!(
        Vec::from_iter(events.iter().map(|it| &it.message)),
        ["Cannot create a"]
    );
    assert_eq!(tasks.cancel(99).unwrap_err().code, Code::NotFound);
}

#[tokio::test]
async fn a_task_runs_although_its_record_cannot_be_stored() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let result = open(Some(file.path()))
        .run(new(), |_| async { Ok(5) })
        .await;
    assert_eq!(result, Ok(5));
}

#[tokio::test]
async fn running_tasks_and_the_history_are_limited() {
    let directory = tempfile::tempdir().unwrap();
    let tasks = open(Some(directory.path()));
    for _ in 0..limits::TASKS_RUNNING_MAX {
        tasks.spawn(new(), until_cancelled).unwrap();
    }
    assert_eq!(
        tasks.spawn(new(), until_cancelled).unwrap_err().next_step,
        "try again later"
    );
    for _ in 0..limits::TASKS_KEPT + 5 {
        tasks.run(new(), |_| async { Ok(()) }).await.unwrap();
    }
    tasks.close().await;
    assert_eq!(
        tasks.list().len(),
        limits::TASKS_RUNNING_MAX + limits::TASKS_KEPT
    );
    assert_eq!(tasks.list()[0].state, TaskState::Cancelled);
    tasks.0.store.flush().await;
    assert_eq!(open(Some(directory.path())).list(), tasks.list());
    assert_eq!(
        tasks.spawn(new(), until_cancelled).unwrap_err().next_step,
        "restart the service"
    );
}
