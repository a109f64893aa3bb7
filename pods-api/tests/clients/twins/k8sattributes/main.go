// Runs the k8sattributes processor of OpenTelemetry as a collector on a node does.
//
// A request for /NAMESPACE/POD at port 8080 sends a log of that pod through the processor. The answer has the attributes
// that the log has afterwards. A request for /UID does the same with a log that has only the pod's UID.
//
// An argument names a configuration of the collector, from which the processor takes its settings.
package main

import (
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"

	k8s "github.com/open-telemetry/opentelemetry-collector-contrib/processor/k8sattributesprocessor"
	"go.opentelemetry.io/collector/component"
	"go.opentelemetry.io/collector/component/componenttest"
	"go.opentelemetry.io/collector/confmap"
	"go.opentelemetry.io/collector/consumer"
	"go.opentelemetry.io/collector/pdata/plog"
	"go.opentelemetry.io/collector/processor"
)

func main() {
	factory := k8s.NewFactory()
	config := factory.CreateDefaultConfig().(*k8s.Config)
	if len(os.Args) > 1 {
		readSettings(config, os.Args[1], factory.Type().String())
	} else {
		setDefaultSettings(config)
	}

	// The processor changes a log in place.
	discard, err := consumer.NewLogs(func(context.Context, plog.Logs) error { return nil })
	check(err)
	settings := processor.Settings{ID: component.NewID(factory.Type()), TelemetrySettings: componenttest.NewNopTelemetrySettings()}
	pipeline, err := factory.CreateLogs(context.Background(), settings, config, discard)
	check(err)
	check(pipeline.Start(context.Background(), componenttest.NewNopHost()))

	// The map says which wildcard of the path has each attribute of the log.
	handle := func(pattern string, wildcards map[string]string) {
		http.HandleFunc(pattern, func(response http.ResponseWriter, request *http.Request) {
			logs := plog.NewLogs()
			attributes := logs.ResourceLogs().AppendEmpty().Resource().Attributes()
			for attribute, wildcard := range wildcards {
				attributes.PutStr(attribute, request.PathValue(wildcard))
			}
			check(pipeline.ConsumeLogs(request.Context(), logs))
			check(json.NewEncoder(response).Encode(attributes.AsRaw()))
		})
	}
	handle("/{namespace}/{pod}", map[string]string{"k8s.namespace.name": "namespace", "k8s.pod.name": "pod"})
	handle("/{uid}", map[string]string{"k8s.pod.uid": "uid"})
	check(http.ListenAndServe(":8080", nil))
}

func setDefaultSettings(config *k8s.Config) {
	config.Filter.NodeFromEnvVar = "NODE_NAME"
	config.Extract.Metadata = append(config.Extract.Metadata, "k8s.cluster.uid", "k8s.node.uid", "k8s.pod.ip", "container.id")
	for _, from := range []string{"pod", "namespace", "node"} {
		config.Extract.Labels = append(config.Extract.Labels, k8s.FieldExtractConfig{KeyRegex: "stage|app", From: from})
		config.Extract.Annotations = append(config.Extract.Annotations, k8s.FieldExtractConfig{Key: "owner", From: from})
	}
	config.Association = []k8s.PodAssociationConfig{{Sources: []k8s.PodAssociationSourceConfig{
		{From: "resource_attribute", Name: "k8s.namespace.name"},
		{From: "resource_attribute", Name: "k8s.pod.name"},
	}}}
}

func readSettings(config *k8s.Config, path, name string) {
	text, err := os.ReadFile(path)
	check(err)
	retrieved, err := confmap.NewRetrievedFromYAML(text)
	check(err)
	all, err := retrieved.AsConf()
	check(err)
	key := "processors" + confmap.KeyDelimiter + name
	if !all.IsSet(key) {
		log.Fatalf("%s has no processor %s", path, name)
	}
	own, err := all.Sub(key)
	check(err)
	check(own.Unmarshal(config))
	check(config.Validate())
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
