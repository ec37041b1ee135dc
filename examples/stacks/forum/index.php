<?php
// GET shows the newest posts. POST adds one.
$db = pg_connect('host=db user=postgres password=' . file_get_contents('/run/secrets/password'));
pg_query($db, 'create table if not exists posts (id serial primary key, body text not null)');
if (isset($_POST['body'])) {
    pg_query_params($db, 'insert into posts (body) values ($1)', [$_POST['body']]);
}
echo '<h1>', htmlspecialchars(getenv('TITLE') . ': ' . getenv('MOTTO')), "</h1>\n";
echo "<form method=post><input name=body><button>Post</button></form>\n";
$posts = pg_query_params($db, 'select body from posts order by id desc limit $1', [getenv('POSTS_SHOWN')]);
foreach (pg_fetch_all_columns($posts) as $body) {
    echo '<p>', htmlspecialchars($body), "\n";
}
