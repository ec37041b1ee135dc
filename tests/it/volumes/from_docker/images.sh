# shellcheck shell=bash
# Images of Debian's MariaDB, WordPress and nginx, which set themselves up at their first start as the official ones do.

# `root_of NAME` prints the files of an image as a tar archive. Its program is `/start`.
root_of() (
    mkdir "$1.root"; cd "$1.root" || exit
    mkdir bin etc run; mkdir -m 1777 tmp
    cp "$(command -v busybox)" bin/; bin/busybox --install bin
    printf 'root:x:0:0::/:/bin/sh\napp:x:999:999::/:/bin/sh\n' >etc/passwd
    printf 'root:x:0:\napp:x:999:\n' >etc/group
    "add_$1"
    tar -c .
)

# Copies programs, the libraries that they load, and the loader's cache, which finds libraries outside of the standard directories.
# shellcheck disable=SC2046 # ldd lists several files.
programs() { cp -L --parents /etc/ld.so.cache "$@" $(ldd "$@" | grep -o '[[:space:]]/[^ ]*' | sort -u) .; }

add_mariadb() {
    programs /usr/sbin/mariadbd /usr/bin/my_print_defaults
    cp --parents /usr/bin/mariadb-install-db .
    for dir in /usr/share/mysql /usr/share/mariadb; do [ ! -d $dir ] || cp -R --parents $dir .; done
    printf '[mysqld]\nuser=app\ndatadir=/var/lib/mysql\nsocket=/tmp/socket\nskip-name-resolve\n' >etc/my.cnf
    printf '%s;\n' 'create database if not exists blog' "grant all on blog.* to blog identified by 'words'" >etc/blog.sql
    cat >start <<'END'
[ -d /var/lib/mysql/mysql ] || mariadb-install-db --force --skip-test-db
exec mariadbd --init-file=/etc/blog.sql
END
}

add_wordpress() {
    local extensions
    extensions=$(php -r 'echo ini_get("extension_dir");')
    programs /usr/sbin/php-fpm* "$extensions"/{mysqlnd,mysqli,ctype,opcache}.so
    cp -R --parents /usr/share/wordpress /usr/share/zoneinfo/{UTC,Etc} .
    printf 'extension=%s\n' mysqlnd mysqli ctype >etc/php.ini
    echo zend_extension=opcache >>etc/php.ini
    printf '[global]\nerror_log=/dev/stderr\n[www]\nuser=app\nlisten=9000\npm=static\npm.max_children=2\n' >etc/fpm.conf
    cat >usr/share/wordpress/wp-config.php <<'END'
<?php
const DB_HOST = 'db', DB_NAME = 'blog', DB_USER = 'blog', DB_PASSWORD = 'words';
const DISABLE_WP_CRON = true, WP_HTTP_BLOCK_EXTERNAL = true;
$table_prefix = 'wp_';
require_once ABSPATH . 'wp-settings.php';
END
    cat >usr/share/wordpress/posts.php <<'END'
<?php
// Publishes a post with this title, or lists all titles.
require __DIR__ . '/wp-load.php';
if (!isset($_POST['title'])) echo implode("\n", $wpdb->get_col("select post_title from $wpdb->posts")), "\n";
elseif (wp_insert_post(['post_title' => $_POST['title'], 'post_status' => 'publish'])) echo 'stored';
END
    cat >start <<'END'
[ -e /var/www/html/index.php ] || { cp -a /usr/share/wordpress/. /var/www/html; chown -R app /var/www/html; }
exec /usr/sbin/php-fpm* -F -c /etc/php.ini -y /etc/fpm.conf
END
}

add_nginx() {
    programs /usr/sbin/nginx
    cp --parents /etc/nginx/fastcgi.conf .
    mkdir -p var/lib/nginx var/log/nginx
    echo 'exec nginx' >start
}
