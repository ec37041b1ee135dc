// Everyday uses of dockerode.
const assert = require('assert');
const { PassThrough } = require('stream');
const { finished } = require('stream/promises');
const docker = new (require('dockerode'))();

async function main() {
  const out = new PassThrough();
  const [result, ended] = await docker.run('busybox', ['sh', '-c', 'echo hello; exit 3'], out);
  assert.equal(result.StatusCode, 3);
  assert.equal((await out.toArray()).join(''), 'hello\r\n');
  await ended.remove();

  const box = await docker.createContainer({ name: 'box', Image: 'busybox', Cmd: ['sleep', '1000'] });
  await box.start();
  await assert.rejects(box.start(), { statusCode: 304 });
  const exec = await box.exec({ Cmd: ['wc', '-c'], AttachStdin: true, AttachStdout: true });
  const stream = await exec.start({ hijack: true, stdin: true });
  const counted = new PassThrough();
  docker.modem.demuxStream(stream, counted, process.stderr);
  await finished(stream.end('12345'));
  assert.equal(String(counted.read()), '5\n');
  await box.remove({ force: true });
  await assert.rejects(box.inspect(), { statusCode: 404 });
}

process.exitCode = 1;
main().then(() => (process.exitCode = 0));
