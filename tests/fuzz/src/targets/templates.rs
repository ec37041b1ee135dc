//! Templates in specs, secrets and configs. An input's two parts are a template and the value of
//! the label `a`.

use super::target::{Target, first_parts, joined};
use shoal_model::service::template::{self, FileField};
use shoal_model::{NodeId, ServiceId, ServiceSpec, TaskId, testing};

pub(super) const TARGET: Target = Target {
    name: "templates",
    run,
    seeds,
    words: "{{ }} {{- -}} /* */ \" ` é if else end range with printf %.65535e %.*g %65535d 1.0 eq len | index env secret config .Service.ID .Service.Name \
            .Service.Labels .Node.ID .Node.Hostname .Node.Platform.OS .Task.ID .Task.Name .Task.Slot",
};

fn run(input: &[u8]) {
    let [text, label] = first_parts(input).map(String::from_utf8_lossy);
    let mut spec = ServiceSpec { name: "web".to_owned(), ..ServiceSpec::default() };
    spec.labels.insert("a".to_owned(), label.to_string());
    spec.task.container.env.push(format!("A={text}"));
    let service = testing::service(ServiceId::from_bits(1), spec);
    let task = testing::task_of(TaskId::from_bits(1), &service);
    let node = testing::ready_node(NodeId::from_bits(1));
    let container = &service.spec.task.container;
    let is_valid = template::example(&service.spec).is_ok();
    let made = template::remade(&service, &task, None).and_then(|made| {
        let made = made.unwrap_or_else(|| container.clone());
        Ok(template::for_node(&made, &node)?.unwrap_or(made))
    });
    if let (true, Ok(added)) = (is_valid, template::added_bytes(&service.spec)) {
        let bytes = made.expect("an accepted spec can be expanded").env[0].len();
        assert!(bytes <= container.env[0].len() + added.unwrap_or(0), "more than was announced");
    }
    let value = |field: FileField<'_>| match field {
        FileField::Task(it) => it.of_task(&service, &task).map(String::into_bytes),
        _ => Some(label.as_bytes().to_vec()),
    };
    drop(template::for_file(text.as_bytes(), &service.spec.labels, &value, &mut 0));
}

fn seeds() -> Vec<Vec<u8>> {
    let templates = [
        "{{.Service.Name}}-{{ .Task.Slot }}.{{.Node.Hostname}}",
        r#"{{.Service.Labels.a}}{{index .Service.Labels "a"}}"#,
        "a {{- env \"A\" -}} b\n{{/* c */}}{{\"{{\"}}{{secret `s`}}{{config \"c\"}}",
    ];
    templates.iter().map(|template| joined(&[template, "{{.Node.ID}}"])).collect()
}
