services:
  db:
    image: debian-mariadb
    restart: always
    volumes: [db:/var/lib/mysql]
  wordpress:
    image: debian-wordpress
    restart: always
    depends_on: [db]
    volumes: [./html:/var/www/html]
  web:
    image: debian-nginx
    restart: always
    depends_on: [wordpress]
    ports: ["8080:80"]
    volumes: [./html:/var/www/html:ro, ./nginx.conf:/etc/nginx/nginx.conf]
volumes:
  db:
