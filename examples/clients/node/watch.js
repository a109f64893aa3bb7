// Prints each change of the node's pods, for as long as it runs.
'use strict';

const path = require('node:path');
const { setTimeout: pause } = require('node:timers/promises');
const { isDeepStrictEqual } = require('node:util');
const grpc = require('@grpc/grpc-js');
const loader = require('@grpc/proto-loader');

const socket = process.env.PODS_API_SOCKET || '/run/pods-api/pods-api.sock';
const schemas = loader.loadSync(['pods/v1alpha1/api.proto', 'k8s.io/api/core/v1/generated.proto'], {
  includeDirs: [path.join(__dirname, '../../../proto')],
  enums: String,
  longs: String,
});
const { v1alpha1 } = grpc.loadPackageDefinition(schemas);
const Pod = schemas['k8s.io.api.core.v1.Pod'];

// Keeps `pods`, a map by UID, current until the watch ends.
async function watch(pods) {
  const client = new v1alpha1.Pods(`unix:${socket}`, grpc.credentials.createInsecure());
  try {
    const unsent = new Set(pods.keys());
    for await (const event of client.WatchPods({})) {
      if (event.type === 'INITIAL_SYNC_COMPLETE') {
        // Pods that were not sent have left the node since the last watch.
        for (const uid of unsent) remove(pods, uid);
        continue;
      }
      const pod = Pod.deserialize(event.pod);
      if (event.type === 'DELETED') {
        remove(pods, pod.metadata.uid);
      } else {
        unsent.delete(pod.metadata.uid);
        update(pods, pod);
      }
    }
  } finally {
    client.close();
  }
}

// A new watch sends known pods as ADDED again, so the map decides what is new.
function update(pods, pod) {
  const known = pods.get(pod.metadata.uid);
  pods.set(pod.metadata.uid, pod);
  if (!known) report('added', pod);
  else if (!isDeepStrictEqual(known, pod)) report('modified', pod);
}

function remove(pods, uid) {
  const pod = pods.get(uid);
  if (pods.delete(uid)) report('deleted', pod);
}

function report(change, { metadata }) {
  console.log(`${change} ${metadata.namespace}/${metadata.name}`);
}

async function main() {
  const pods = new Map();
  for (;;) {
    // A watch ends when the server restarts or this client is too slow. The next one begins with all pods.
    await watch(pods).catch((error) => console.error(`the watch ended: ${error.message}`));
    await pause(1_000);
  }
}

main();
