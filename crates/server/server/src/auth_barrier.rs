//! Connects the etcd API to the [`UsersBarrier`].

use quorate_access::UsersBarrier;
use quorate_api_etcd::AuthBarrier;
use quorate_runtime::tasks;

/// Answers the API's requests until all handles are dropped.
pub(crate) fn serve(barrier: UsersBarrier) -> AuthBarrier {
    let (handle, mut requests) = AuthBarrier::channel();
    tasks::spawn("users' barrier", async move {
        while let Some(question) = requests.recv().await {
            let passed = barrier.pass();
            tokio::spawn(async move { passed.await.map(|()| question.answer.send(())) });
        }
    });
    handle
}
