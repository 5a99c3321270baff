use super::*;

#[derive(Serialize, Deserialize)]
struct Add(u32, u32);

impl Task for Add {
    const NAME: &'static str = "test.add";
    type Answer = u32;
}

#[derive(Serialize, Deserialize)]
struct Unregistered;

impl Task for Unregistered {
    const NAME: &'static str = "test.unregistered";
    type Answer = ();
}

async fn run_standalone<T: Task>(
    tasks: &Tasks,
    targets: TaskTargets,
    task: T,
) -> Vec<(NodeId, Result<T::Answer, TaskError>)> {
    tasks.run(None, NodeId(5), targets, &task, Duration::from_secs(1)).await
}

#[tokio::test]
async fn a_standalone_server_carries_out_all_tasks_itself() {
    time::pause();
    let tasks = Tasks::new();
    tasks.register(|from, Add(a, b): Add| async move {
        assert_eq!(from, NodeId(5));
        match b {
            0 => Err(Text::untranslated("nothing to add")),
            1 => std::future::pending().await,
            2 => panic!("on purpose"),
            _ => Ok(a + b),
        }
    });
    let me = NodeId(5);
    let failed = |why: Text| Err(TaskError::Failed(why));
    assert_eq!(run_standalone(&tasks, TaskTargets::All, Add(4, 5)).await, [(me, Ok(9))]);
    assert_eq!(run_standalone(&tasks, TaskTargets::Others, Add(4, 5)).await, []);
    assert_eq!(
        run_standalone(&tasks, TaskTargets::All, Add(4, 0)).await,
        [(me, failed(Text::untranslated("nothing to add")))]
    );
    assert_eq!(
        run_standalone(&tasks, TaskTargets::All, Add(4, 1)).await,
        [(me, Err(TaskError::Timeout))]
    );
    assert_eq!(
        run_standalone(&tasks, TaskTargets::All, Add(4, 2)).await,
        [(me, failed(text!("the request caused a panic")))]
    );
    let both = TaskTargets::These(vec![NodeId(6), me]);
    let gone = (NodeId(6), Err(TaskError::Gone));
    assert_eq!(run_standalone(&tasks, both, Add(4, 5)).await, [(me, Ok(9)), gone]);
    assert_eq!(
        run_standalone(&tasks, TaskTargets::All, Unregistered).await,
        [(me, Err(TaskError::Unknown))]
    );
}
