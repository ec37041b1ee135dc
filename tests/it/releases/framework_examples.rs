//! The examples for Django and Next.js are built, deployed, updated and restored.

mod long {
    use crate::harness::story::tell;
    use crate::harness::with_cluster;

    #[test]
    fn root_the_django_example_keeps_its_rows_and_uploads_across_a_release() {
        with_cluster(1, 0, async |test| {
            tell(test, "releases/framework_examples django", &[]).await;
        });
    }

    #[test]
    fn root_the_nextjs_example_keeps_its_rows_and_uploads_across_a_release() {
        with_cluster(1, 0, async |test| {
            tell(test, "releases/framework_examples nextjs", &[]).await;
        });
    }
}
