package main

import (
	"context"
	"log"
	"regexp"

	k8s "github.com/open-telemetry/opentelemetry-collector-contrib/processor/k8sattributesprocessor"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/processor"
)

const restartCount = "k8s.container.restart_count"

// The attributes of the preset kubernetesAttributes in OpenTelemetry's chart, with the current name for the tags of an
// image, and the ID of the container.
var extracted = []string{
	"k8s.cluster.uid", "k8s.node.name", "k8s.namespace.name", "k8s.pod.name", "k8s.pod.uid", "k8s.pod.start_time",
	"k8s.cronjob.name", "k8s.daemonset.name", "k8s.daemonset.uid", "k8s.deployment.name", "k8s.job.name", "k8s.job.uid",
	"k8s.replicaset.name", "k8s.replicaset.uid", "k8s.statefulset.name", "k8s.statefulset.uid",
	"k8s.container.name", "container.id", "container.image.name", "container.image.tags",
	"service.instance.id", "service.name", "service.namespace", "service.version",
}

// In a collector, the receiver of logs reads these attributes from the path.
var (
	logPath = regexp.MustCompile(`([^/_]+)_([^/_]+)_([^/_]+)/([^/]+)/(\d+)\.log$`)
	ofPath  = []string{"k8s.namespace.name", "k8s.pod.name", "k8s.pod.uid", "k8s.container.name", restartCount}
)

type k8sattributes struct {
	pipeline processor.Logs
	last     plog.Logs
}

func startProcessor(ctx context.Context, node string) *k8sattributes {
	factory := k8s.NewFactory()
	config := factory.CreateDefaultConfig().(*k8s.Config)
	config.APIConfig.AuthType = "kubeConfig"
	config.Filter.Node = node
	config.WaitForMetadata, config.WaitForMetadataTimeout = true, syncTime
	config.Extract.Metadata, config.Extract.OtelAnnotations = extracted, true
	for _, from := range []string{"pod", "namespace", "node"} {
		config.Extract.Labels = append(config.Extract.Labels, k8s.FieldExtractConfig{KeyRegex: ".*", From: from})
	}
	for _, source := range []k8s.PodAssociationSourceConfig{
		{From: "resource_attribute", Name: "k8s.pod.ip"}, {From: "resource_attribute", Name: "k8s.pod.uid"}, {From: "connection"},
	} {
		config.Association = append(config.Association, k8s.PodAssociationConfig{Sources: []k8s.PodAssociationSourceConfig{source}})
	}

	// The processor changes a record in place.
	discard, err := consumer.NewLogs(func(context.Context, plog.Logs) error { return nil })
	check(err)
	settings := processor.Settings{ID: component.NewID(factory.Type()), TelemetrySettings: componenttest.NewNopTelemetrySettings()}
	pipeline, err := factory.CreateLogs(ctx, settings, config, discard)
	check(err)
	check(pipeline.Start(ctx, componenttest.NewNopHost()))
	return &k8sattributes{pipeline: pipeline}
}

func (k *k8sattributes) prepare(path string) func() {
	parts := logPath.FindStringSubmatch(path)
	if parts == nil {
		log.Fatalf("%q is not the path of a log", path)
	}
	return func() {
		k.last = plog.NewLogs()
		resource := k.last.ResourceLogs().AppendEmpty().Resource().Attributes()
		for i, key := range ofPath {
			resource.PutStr(key, parts[i+1])
		}
		check(k.pipeline.ConsumeLogs(context.Background(), k.last))
	}
}

func (k *k8sattributes) attributes() map[string]any {
	all := k.last.ResourceLogs().At(0).Resource().Attributes().AsRaw()
	// The processor only reads this one.
	delete(all, restartCount)
	return all
}
