//! Requests for GPUs.

use super::*;

fn reserved(request: &str) -> String {
    format!("deploy: {{resources: {{reservations: {{devices: [{{{request}}}]}}}}}}")
}

#[test]
fn each_way_to_ask_for_a_gpu_gives_cdi_names() {
    let visible =
        |value| format!("runtime: nvidia, environment: {{NVIDIA_VISIBLE_DEVICES: {value}}}");
    for (keys, names) in [
        ("gpus: all".to_owned(), "nvidia.com/gpu=all"),
        ("gpus: [{driver: amd, count: 1}]".to_owned(), "amd.com/gpu=0"),
        ("devices: [intel.com/gpu=card0, /dev/snd]".to_owned(), "/dev/snd intel.com/gpu=card0"),
        (reserved("capabilities: [gpu]"), "nvidia.com/gpu=all"),
        (
            reserved("driver: nvidia, count: 2, capabilities: [compute]"),
            "nvidia.com/gpu=0 nvidia.com/gpu=1",
        ),
        (reserved("count: 0, capabilities: [gpu]"), ""),
        (
            reserved("device_ids: ['3', GPU-1a], capabilities: [gpu]"),
            "nvidia.com/gpu=3 nvidia.com/gpu=GPU-1a",
        ),
        (
            reserved("driver: cdi, device_ids: ['hailo.ai/npu=0:1'], capabilities: [npu]"),
            "hailo.ai/npu=0:1",
        ),
        ("runtime: nvidia".to_owned(), "nvidia.com/gpu=all"),
        (visible("'1, nvidia.com/gds=all'"), "nvidia.com/gds=all nvidia.com/gpu=1"),
        (visible("0"), "nvidia.com/gpu=0"),
        (visible("void"), ""),
        (visible("''"), ""),
        (visible("all") + ", gpus: [{count: 1}]", "nvidia.com/gpu=0"),
        ("environment: {NVIDIA_VISIBLE_DEVICES: all}".to_owned(), ""),
    ] {
        let web = Files::web(&keys).application("web");
        let found = web["devices"].as_array().into_iter().flatten().filter_map(Value::as_str);
        assert_eq!(Vec::from_iter(found).join(" "), names, "{keys}");
    }
}

#[test]
fn request_that_names_no_device_is_an_error() {
    for (keys, error) in [
        (reserved("capabilities: [tpu]"), "only GPUs"),
        (reserved("driver: intel, capabilities: [gpu]"), "nvidia, amd and cdi"),
        (reserved("driver: cdi, capabilities: [gpu]"), "needs `device_ids`"),
        (
            reserved("driver: cdi, device_ids: ['0'], capabilities: [gpu]"),
            "not the name of a CDI device",
        ),
        ("gpus: [{count: 1, device_ids: ['0']}]".to_owned(), "exclude each other"),
        ("gpus: [{count: 4000000000}]".to_owned(), "at most 64"),
        ("devices: ['nvidia.com/gpu=0:/dev/gpu']".to_owned(), "a CDI name alone"),
        ("runtime: runsc".to_owned(), "muster has its own"),
    ] {
        let errors = Files::web(&keys).errors();
        assert!(errors.len() == 1 && errors[0].contains(error), "{keys}: {errors:?}");
    }
}
