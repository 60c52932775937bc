// Uploads one file with tus-js-client. The argument is JSON: {urls, file, metadata, authorization, chunkBytes,
// pauseAtBytes}.
//
// It acts as a load balancer would: requests go to the first URL until one has failed, and then to the second. Once it
// has sent `pauseAtBytes` inside a request, it prints "paused" and holds that request open until the server is gone.
// It prints one line for each reply.

const fs = require("node:fs");
const { Readable } = require("node:stream");
const tus = require("tus-js-client");

const { urls, file, metadata, authorization, chunkBytes, pauseAtBytes } = JSON.parse(process.argv[2]);
const data = fs.readFileSync(file);
const stack = new tus.DefaultHttpStack();
let origin = urls[0];

async function* stalling(body) {
  yield body;
  console.log("paused");
  await new Promise(() => {});
}

const httpStack = {
  getName: () => "failover",
  createRequest(method, url) {
    const request = stack.createRequest(method, origin + new URL(url).pathname);
    const send = request.send.bind(request);
    request.send = (body) => {
      const left = pauseAtBytes - Number(request.getHeader("Upload-Offset"));
      if (origin !== urls[0] || !(left < body?.size)) return send(body);
      return send(Object.assign(Readable.from(stalling(body.subarray(0, left))), { size: body.size }));
    };
    return request;
  },
};

new tus.Upload(data, {
  endpoint: `${urls[0]}/uploads`,
  headers: { authorization },
  metadata,
  httpStack,
  chunkSize: chunkBytes,
  retryDelays: Array(600).fill(200),
  onShouldRetry(...failure) {
    origin = urls[1];
    return tus.defaultOptions.onShouldRetry(...failure);
  },
  onAfterResponse(request, response) {
    console.log(request.getMethod(), response.getStatus(), response.getHeader("Upload-Offset"));
  },
  onError(error) {
    console.error(error.message);
    process.exit(1);
  },
  onSuccess: () => process.exit(0),
}).start();
